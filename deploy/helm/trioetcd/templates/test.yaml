{{- /* The pod of `helm test`: a client that writes a key of its own, reads it, and deletes it. */}}
{{- $name := include "trioetcd.name" . }}
{{- $client := .Values.tls.client }}
{{- $host := printf "%s.%s.svc.%s" $name .Release.Namespace .Values.clusterDomain }}
{{- if $client.existingSecret }}
{{- /* Only the members' own names are sure to be in this certificate. */}}
{{- $host = printf "%s-0.%s" $name (include "trioetcd.domain" .) }}
{{- end }}
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-test
  namespace: {{ quote .Release.Namespace }}
  labels: {{- merge (include "trioetcd.testSelector" . | fromYaml) .Values.podLabels | toYaml | nindent 4 }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation # the pod stays, so that its log can be read
spec:
  restartPolicy: Never
  {{- include "trioetcd.podSettings" . | nindent 2 }}
  {{- with .Values.nodeAffinity }}
  affinity:
    nodeAffinity: {{- toYaml . | nindent 6 }}
  {{- end }}
  containers:
    - name: test
      {{- include "trioetcd.image" . | nindent 6 }}
      resources:
        requests: {cpu: 10m, memory: 64Mi}
        {{- with (.Values.resources | default dict).limits }}
        limits: {{- toYaml . | nindent 10 }}
        {{- end }}
      command:
        - sh
        - -ec
        - |
          {{- if .Values.auth.enabled }}
          # Like a member, ignore the byte order mark and the line breaks that editors add.
          ETCDCTL_PASSWORD=$(python -X utf8 -c '
          data = open("/etc/etcd/root/password", "rb").read()
          is_wide = data.startswith((b"\xff\xfe", b"\xfe\xff"))
          print(data.decode("utf-16" if is_wide else "utf-8-sig").strip("\r\n"))
          ')
          export ETCDCTL_USER=root ETCDCTL_PASSWORD
          {{- end }}
          key=helm-test/$POD_UID
          etcdctl put "$key" "$POD_UID"
          value=$(etcdctl get "$key" --print-value-only)
          etcdctl del "$key"
          echo "wrote $POD_UID, and read $value"
          test "$value" = "$POD_UID"
      env:
        - name: POD_UID
          valueFrom:
            fieldRef: {fieldPath: metadata.uid}
        - {name: ETCDCTL_ENDPOINTS, value: "{{ include "trioetcd.clientScheme" . }}://{{ $host }}:2379"}
        - {name: ETCDCTL_DIAL_TIMEOUT, value: 30s}
        - {name: ETCDCTL_COMMAND_TIMEOUT, value: 30s}
        {{- if $client.enabled }}
        - {name: ETCDCTL_CACERT, value: /etc/etcd/client/ca.crt}
        {{- end }}
        {{- if $client.requireCertificate }}
        - {name: ETCDCTL_CERT, value: /etc/etcd/client/tls.crt}
        - {name: ETCDCTL_KEY, value: /etc/etcd/client/tls.key}
        {{- end }}
      volumeMounts: {{- include "trioetcd.credentialMounts" . | default "[]" | nindent 8 }}
  volumes: {{- include "trioetcd.credentialVolumes" . | default "[]" | nindent 4 }}
