{{/* The name of the StatefulSet.  Its pods get a label with this name and 11 more characters. */}}
{{- define "trioetcd.name" -}}
{{- $usual := contains "etcd" .Release.Name | ternary .Release.Name (print .Release.Name "-trioetcd") -}}
{{- .Values.fullnameOverride | default $usual | replace "." "-" | trunc 52 | trimSuffix "-" -}}
{{- end }}

{{/* The domain in which each pod has its name. */}}
{{- define "trioetcd.domain" -}}
{{ include "trioetcd.name" . }}-headless.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "trioetcd.clientScheme" -}}
{{ if .Values.tls.client.enabled }}https{{ else }}http{{ end }}
{{- end }}

{{/* The first three pods bootstrap the cluster, so adding further members restarts no pod. */}}
{{- define "trioetcd.founders" -}}
{{- range $number := min .Values.replicaCount 3 | int | until -}}
{{- $pod := printf "%s-%d" (include "trioetcd.name" $) $number -}}
{{ if $number }},{{ end }}{{ $pod }}=https://{{ $pod }}.{{ include "trioetcd.domain" $ }}:2380
{{- end -}}
{{- end }}

{{- define "trioetcd.passwordSecret" -}}
{{ .Values.auth.existingSecret | default (print (include "trioetcd.name" .) "-root") }}
{{- end }}

{{- define "trioetcd.passwordKey" -}}
{{ empty .Values.auth.existingSecret | ternary "password" .Values.auth.existingSecretKey }}
{{- end }}

{{/* The command that runs etcdctl in the first pod, for messages. */}}
{{- define "trioetcd.etcdctl" -}}
kubectl -n {{ .Release.Namespace }} exec -it {{ include "trioetcd.name" . }}-0 -- etcdctl{{ if .Values.auth.enabled }} --user root{{ end }}
{{- end }}

{{- define "trioetcd.selector" -}}
app.kubernetes.io/name: {{ .Chart.Name }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* The pod of `helm test` must not match the members' selector, or the Services would include it. */}}
{{- define "trioetcd.testSelector" -}}
app.kubernetes.io/name: {{ .Chart.Name }}-test
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "trioetcd.labels" -}}
{{ include "trioetcd.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{/* The metadata of a resource.  The arguments are the context, and a suffix for the name. */}}
{{- define "trioetcd.metadata" -}}
{{- $ := first . -}}
name: {{ include "trioetcd.name" $ }}{{ last . }}
namespace: {{ $.Release.Namespace | quote }}
labels: {{- include "trioetcd.labels" $ | nindent 2 }}
{{- end }}
