{{- /*
Restores the first member as a cluster of its own, which the other members later join.

This is a Job, and not an init container, because that would restore the old data again whenever
the pod loses its volume.  It is not a hook, because tools delete and repeat those.
*/}}
{{- if .Values.restore.enabled }}
{{- $restore := .Values.restore }}
{{- $source := or $restore.bucket $restore.existingClaim | empty | ternary .Values.backup $restore }}
{{- $pod := print (include "trioetcd.name" .) "-0" }}
{{- $url := printf "https://%s.%s:2380" $pod (include "trioetcd.domain" .) }}
{{- if not (or $source.bucket $source.existingClaim) }}
{{- fail "A restore needs a source: set bucket or existingClaim, under restore or under backup." }}
{{- end }}
{{- if and $restore.snapshot (or $source.bucket $restore.at $restore.revision $restore.history) }}
{{- fail "restore.snapshot is a file in restore.existingClaim. It cannot be combined with bucket, at, revision or history." }}
{{- end }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-{{ $pod }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "trioetcd.labels" . | nindent 4 }}
  annotations: # the StatefulSet takes the claim over when it is no longer rendered
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    argocd.argoproj.io/compare-options: IgnoreExtraneous
    trioetcd/cluster-domain: {{ quote $.Values.clusterDomain }}
spec: {{- include "trioetcd.claim" . | nindent 2 }}
---
apiVersion: batch/v1
kind: Job
metadata: {{- include "trioetcd.metadata" (list . "-restore") | nindent 2 }}
spec:
  backoffLimit: 0
  template:
    metadata: {{- dict "labels" .Values.podLabels "annotations" .Values.podAnnotations | toYaml | nindent 6 }}
    spec:
      restartPolicy: Never
      {{- include "trioetcd.podSettings" . | nindent 6 }}
      {{- with .Values.nodeAffinity }}
      affinity:
        nodeAffinity: {{- toYaml . | nindent 10 }}
      {{- end }}
      containers:
        - name: restore
          {{- include "trioetcd.containerSettings" . | nindent 10 }}
          command:
            - etcdutl
            {{- if $restore.snapshot }}
            - snapshot
            - restore
            - {{ print "/backup/" $restore.snapshot | quote }}
            {{- else }}
            - backup
            - restore
            - {{ $source.bucket | default "/backup/archive" | quote }}
            {{- range $flag, $value := dict "at" $restore.at "revision" (int64 $restore.revision) "history" $restore.history }}
            {{- if $value }}
            - {{ printf "--%s=%v" $flag $value | quote }}
            {{- end }}
            {{- end }}
            {{- if .Values.backup.keySecret }}
            - --backup-key-file=/etc/etcd/backup/key
            {{- end }}
            {{- end }}
            - --name={{ $pod }}
            - --data-dir=/var/lib/etcd/data
            - --initial-advertise-peer-urls={{ $url }}
            - --initial-cluster={{ $pod }}={{ $url }}
            - --initial-cluster-token=restored-$(POD_UID)
          env:
            - name: POD_UID
              valueFrom:
                fieldRef: {fieldPath: metadata.uid}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          volumeMounts:
            {{- include "trioetcd.volumeMounts" . | nindent 12 }}
            {{- if $source.existingClaim }}
            - {name: backup, mountPath: /backup, readOnly: true}
            {{- end }}
      volumes:
        {{- include "trioetcd.volumes" . | nindent 8 }}
        - name: data
          persistentVolumeClaim: {claimName: data-{{ $pod }}}
        {{- with $source.existingClaim }}
        - name: backup
          persistentVolumeClaim: {claimName: {{ quote . }}, readOnly: true}
        {{- end }}
{{- end }}
