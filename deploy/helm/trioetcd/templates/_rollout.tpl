{{/*
Decides whether Kubernetes may restart the pods after an upgrade.

The StatefulSet controller replaces pods from the highest number down.  With the policy Parallel it
waits only for the pods that it has passed, and it ignores the disruption budget.  So if etcd-0 is
down, it still deletes etcd-2, and the quorum is gone.  OrderedReady would wait for all pods, but
could never start a cluster, because the first pod is not ready without a second one.

The rollout is therefore paused if any pod below the highest one is down.  If only the highest pod
is down, the controller replaces that pod first and waits for it, which is safe.  The pause is the
strategy OnDelete, under which a deleted pod returns with the new values.  Under a partition, it
would return with the old ones.

Source: Kubernetes pkg/controller/statefulset/stateful_set_control.go (updateStatefulSet).
*/}}

{{/* The names of the pods that are down, if they pause the rollout.  The result is cached, so that the notes agree with the StatefulSet. */}}
{{- define "trioetcd.pausedFor" -}}
{{- if not (hasKey .Values "_pausedFor") }}
{{- $down := list }}
{{- $isPaused := false }}
{{- range $number := until (int .Values.replicaCount) }}
{{- $name := printf "%s-%d" (include "trioetcd.name" $) $number }}
{{- $pod := lookup "v1" "Pod" $.Release.Namespace $name }}
{{- $isReady := false }}
{{- if and $pod (not (dig "metadata" "deletionTimestamp" "" $pod)) }}
{{- $isPaused = not (empty $down) }}
{{- range dig "status" "conditions" list $pod }}
{{- $isReady = or $isReady (and (eq .type "Ready") (eq .status "True")) }}
{{- end }}
{{- end }}
{{- if not $isReady }}
{{- $down = append $down $name }}
{{- end }}
{{- end }}
{{- $_ := set .Values "_pausedFor" ($isPaused | ternary (join " " $down) "") }}
{{- end }}
{{- get .Values "_pausedFor" }}
{{- end }}

{{/*
The StatefulSet's update strategy.

OnDelete is valid only without the field rollingUpdate, and a server-side apply can remove only
what it has set itself.  So the chart spells out the default partition.  Only a client-side apply
needs the null.  On the server it would keep a default of maxUnavailable in place.
*/}}
{{- define "trioetcd.updateStrategy" -}}
{{- if or (eq (toString .Values.updateStrategy) "OnDelete") (include "trioetcd.pausedFor" .) }}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "trioetcd.name" .) }}
{{- $isServerSide := false }}
{{- range dig "metadata" "managedFields" list $running }}
{{- if and (eq .manager "helm") (eq .operation "Apply") }}
{{- $isServerSide = true }}
{{- end }}
{{- end -}}
{type: OnDelete{{ if not $isServerSide }}, rollingUpdate: null{{ end }}}
{{- else -}}
{type: RollingUpdate, rollingUpdate: {partition: 0}}
{{- end }}
{{- end }}
