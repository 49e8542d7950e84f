{{/*
The alert for a pod that stays Pending before it has joined, or that stays a learner.  No member
misses such a pod, and only the chart knows how many there should be.

A pod that has an address and fails to start raises EtcdMemberDown instead, and a missing pod that
has joined before raises EtcdMemberUnreachable.
*/}}
{{- define "trioetcd.podNotJoined" -}}
{{- $job := printf "{job=%q}" .job -}}
alert: EtcdPodNotJoined
expr: |
  {{ .pods }} - count(up{{ $job }} unless on (instance) etcd_server_is_learner{{ $job }} == 1) > 0
  unless on () (
    max by (Remote) (etcd_network_active_peers{{ $job }}) == 0
    unless on (Remote) etcd_network_known_peers{{ $job }} == 0)
for: 15m
labels: {severity: warning}
annotations:
  summary: "{{ `{{ $value }}` }} of the {{ .pods }} pods in replicaCount have not joined the cluster"
  remedy: "kubectl describe says why a pod is Pending, or why the StatefulSet has not created it"
  manual: "trioetcd manual kubernetes 'Change the number of members'"
{{- end }}
