{{/* What the members have in common with the Job of a restore, and with the pod of `helm test`. */}}

{{- define "trioetcd.podSettings" -}}
enableServiceLinks: false # a member would read their ETCD_* variables as flags
automountServiceAccountToken: false
securityContext: {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- range $key, $value := pick .Values "serviceAccountName" "priorityClassName" "nodeSelector" "tolerations" }}
{{- if $value }}
{{ dict $key $value | toYaml }}
{{- end }}
{{- end }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- end }}

{{/* The image, and how it is run. */}}
{{- define "trioetcd.image" -}}
image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext: {{- toYaml .Values.securityContext | nindent 2 }}
{{- end }}

{{- define "trioetcd.containerSettings" -}}
{{ include "trioetcd.image" . }}
resources: {{- toYaml .Values.resources | nindent 2 }}
{{- with .Values.backup.credentialsSecret }}
envFrom:
  - secretRef: {name: {{ quote . }}}
{{- end }}
{{- end }}

{{- define "trioetcd.volumeMounts" -}}
- {name: data, mountPath: /var/lib/etcd}
- {name: tmp, mountPath: /tmp}
{{- if .Values.backup.keySecret }}
- {name: backup-key, mountPath: /etc/etcd/backup, readOnly: true}
{{- end }}
{{- with .Values.extraVolumeMounts }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{- define "trioetcd.volumes" -}}
- {name: tmp, emptyDir: {}}
{{- with .Values.backup.keySecret }}
- name: backup-key
  secret: {secretName: {{ quote . }}}
{{- end }}
{{- with .Values.extraVolumes }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/* The certificate of the client port, and the root password. */}}
{{- define "trioetcd.credentialMounts" -}}
{{- if .Values.tls.client.enabled }}
- {name: client-tls, mountPath: /etc/etcd/client, readOnly: true}
{{- end }}
{{- if .Values.auth.enabled }}
- {name: root-password, mountPath: /etc/etcd/root, readOnly: true}
{{- end }}
{{- end }}

{{- define "trioetcd.credentialVolumes" -}}
{{- if .Values.tls.client.enabled }}
- name: client-tls
  secret: {secretName: {{ .Values.tls.client.existingSecret | default (print (include "trioetcd.name" .) "-client-tls") | quote }}}
{{- end }}
{{- if .Values.auth.enabled }}
- name: root-password
  secret:
    secretName: {{ include "trioetcd.passwordSecret" . | quote }}
    items:
      - {key: {{ include "trioetcd.passwordKey" . | quote }}, path: password}
{{- end }}
{{- end }}

{{- define "trioetcd.claim" -}}
accessModes: [ReadWriteOnce]
{{- with .Values.persistence.storageClass }}
storageClassName: {{ quote . }}
{{- end }}
resources:
  requests: {storage: {{ .Values.persistence.size }}}
{{- end }}
