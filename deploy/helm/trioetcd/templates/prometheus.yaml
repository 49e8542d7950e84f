{{- /* Each release is a job of its own, so that the rules do not count the members of others. */}}
{{- $job := printf "%s/%s" .Release.Namespace (include "trioetcd.name" .) }}
{{- $metadata := include "trioetcd.metadata" (list . "") }}
{{- if .Values.metrics.podMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata: {{- pick .Values.metrics.podMonitor "labels" | mergeOverwrite (fromYaml $metadata) | toYaml | nindent 2 }}
spec:
  selector:
    matchLabels: {{- include "trioetcd.selector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: metrics
      interval: {{ .Values.metrics.podMonitor.interval }}
      relabelings:
        - {action: replace, targetLabel: job, replacement: {{ quote $job }}}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
{{- if .Values.metrics.prometheusRule.enabled }}
{{- /* The file is a copy of deploy/monitoring/alerts.yaml, since a chart can read only its own files. */}}
{{- $alerts := .Files.Get "files/alerts.yaml" | replace `job="etcd"` (printf "job=%q" $job) | fromYaml }}
{{- $notJoined := include "trioetcd.podNotJoined" (dict "job" $job "pods" .Values.replicaCount) | fromYaml }}
{{- $group := first $alerts.groups }}
{{- $_ := set $group "rules" (append $group.rules $notJoined) }}
{{- range $alerts.groups }}
{{- range .rules }}
{{- $_ := merge .labels (dict "job" $job "namespace" $.Release.Namespace) }}
{{- end }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata: {{- pick .Values.metrics.prometheusRule "labels" | mergeOverwrite (fromYaml $metadata) | toYaml | nindent 2 }}
spec: {{- toYaml $alerts | nindent 2 }}
{{- end }}
