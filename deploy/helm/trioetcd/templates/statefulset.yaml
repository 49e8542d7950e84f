{{- if not .Values.restore.enabled }}
{{- $name := include "trioetcd.name" . }}
{{- $domain := include "trioetcd.domain" . }}
{{- $scheme := include "trioetcd.clientScheme" . }}
{{- $client := .Values.tls.client }}
{{- $backup := .Values.backup }}
{{- $selector := include "trioetcd.selector" . | fromYaml }}
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "trioetcd.metadata" (list . "") | nindent 2 }}
  annotations:
    trioetcd/cluster-domain: {{ quote .Values.clusterDomain }}
spec:
  serviceName: {{ $name }}-headless
  replicas: {{ .Values.replicaCount }}
  podManagementPolicy: Parallel # the initial members are not ready until all of them have started
  updateStrategy: {{ include "trioetcd.updateStrategy" . }}
  {{- /* With --reuse-values, a release of chart 0.8 lacks this value. */}}
  minReadySeconds: {{ hasKey .Values "minReadySeconds" | ternary .Values.minReadySeconds 35 }}
  selector:
    matchLabels: {{- toYaml $selector | nindent 6 }}
  template:
    metadata:
      labels: {{- merge dict $selector .Values.podLabels | toYaml | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- include "trioetcd.podSettings" . | nindent 6 }}
      {{- with .Values.topologySpreadConstraints }}
      topologySpreadConstraints: {{- toYaml . | nindent 8 }}
      {{- end }}
      affinity:
        {{- with .Values.nodeAffinity }}
        nodeAffinity: {{- toYaml . | nindent 10 }}
        {{- end }}
        podAntiAffinity:
          {{- $sameNode := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" $selector) }}
          {{- if eq .Values.spreadOverNodes "required" }}
          requiredDuringSchedulingIgnoredDuringExecution: {{- list $sameNode | toYaml | nindent 12 }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm: {{- toYaml $sameNode | nindent 16 }}
          {{- end }}
      containers:
        - name: etcd
          {{- include "trioetcd.containerSettings" . | nindent 10 }}
          command:
            - etcd
            - --name=$(POD)
            - --data-dir=/var/lib/etcd/data
            - --founders={{ include "trioetcd.founders" . }}
            - --initial-advertise-peer-urls=https://$(POD).{{ $domain }}:2380
            - --advertise-client-urls={{ $scheme }}://$(POD).{{ $domain }}:2379
            - --listen-peer-urls=https://0.0.0.0:2380
            - --listen-client-urls={{ $scheme }}://0.0.0.0:2379
            - --listen-metrics-urls=http://0.0.0.0:2381
            - --peer-cert-file=/etc/etcd/peer/tls.crt
            - --peer-key-file=/etc/etcd/peer/tls.key
            - --peer-trusted-ca-file=/etc/etcd/peer/ca.crt
            - --peer-client-cert-auth
            # Members share a certificate, and recognize it by this name even if its CA issues
            # others.  The caller's address is not checked, because DNS lags behind a new pod.
            - --peer-cert-allowed-hostname={{ $name }}-0.{{ $domain }}
            - --peer-skip-client-san-verification
            {{- if $client.enabled }}
            - --cert-file=/etc/etcd/client/tls.crt
            - --key-file=/etc/etcd/client/tls.key
            {{- end }}
            {{- if $client.requireCertificate }}
            - --trusted-ca-file=/etc/etcd/client/ca.crt
            - --client-cert-auth
            {{- end }}
            {{- if .Values.auth.enabled }}
            - --root-password-file=/etc/etcd/root/password
            {{- end }}
            {{- with .Values.autoCompactionRetention }}
            - --auto-compaction-retention={{ if hasSuffix "d" (toString .) }}{{ trimSuffix "d" . | atoi | mul 24 }}h{{ else }}{{ . }}{{ end }}
            {{- end }}
            {{- if .Values.autoReclaim }}
            - --auto-reclaim
            {{- end }}
            {{- if or $backup.bucket $backup.existingClaim }}
            - {{ print "--backup-to=" ($backup.bucket | default "/backup/archive") | quote }}
            - --backup-retention={{ $backup.retention }}
            - --backup-interval={{ $backup.interval }}
            {{- if $backup.keySecret }}
            - --backup-key-file=/etc/etcd/backup/key
            {{- end }}
            {{- end }}
            {{- range .Values.extraArgs }}
            - {{ quote . }}
            {{- end }}
          env:
            - name: POD
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            {{- if $client.enabled }}
            # These variables are for etcdctl in `kubectl exec`.
            - {name: ETCDCTL_ENDPOINTS, value: "https://$(POD).{{ $domain }}:2379"}
            - {name: ETCDCTL_CACERT, value: /etc/etcd/client/ca.crt}
            {{- end }}
            {{- if $client.requireCertificate }}
            - {name: ETCDCTL_CERT, value: /etc/etcd/client/tls.crt}
            - {name: ETCDCTL_KEY, value: /etc/etcd/client/tls.key}
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
          # Only readiness needs a quorum: a restart does not help a member that has lost it.
          startupProbe:
            httpGet: {port: metrics, path: /livez}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 120
          livenessProbe:
            httpGet: {port: metrics, path: /livez}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # With ?peers, a new pod is not ready before it is connected to all running voters.
          readinessProbe:
            httpGet: {port: metrics, path: "/readyz?peers"}
            periodSeconds: 5
            timeoutSeconds: 5
          volumeMounts:
            {{- include "trioetcd.volumeMounts" . | nindent 12 }}
            - {name: peer-tls, mountPath: /etc/etcd/peer, readOnly: true}
            {{- include "trioetcd.credentialMounts" . | nindent 12 }}
            {{- if $backup.existingClaim }}
            - {name: backup, mountPath: /backup}
            {{- end }}
      volumes:
        {{- include "trioetcd.volumes" . | nindent 8 }}
        - name: peer-tls
          secret: {secretName: {{ .Values.tls.peer.existingSecret | default (print $name "-peer-tls") | quote }}}
        {{- include "trioetcd.credentialVolumes" . | nindent 8 }}
        {{- with $backup.existingClaim }}
        - name: backup
          persistentVolumeClaim: {claimName: {{ quote . }}}
        {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        annotations:
          trioetcd/cluster-domain: {{ quote $.Values.clusterDomain }}
      spec: {{- include "trioetcd.claim" . | nindent 8 }}
{{- end }}
