{{- /* Renders nothing.  Refuses values that contradict each other, or would harm the existing cluster. */}}
{{- $name := include "trioetcd.name" . }}
{{- $namespace := .Release.Namespace }}
{{- $client := .Values.tls.client }}
{{- $restore := .Values.restore }}

{{- /* A default would cut off the clients of a release that is rendered without its earlier values. */}}
{{- if not (kindIs "bool" $client.enabled) }}
{{- fail "Set tls.client.enabled. With true, clients use https. With false, their passwords and keys are not encrypted. A running release that has never had this value uses http, so give it false to keep its clients connected." }}
{{- end }}
{{- range $names, $hasBoth := dict
  "auth.rootPassword or auth.existingSecret" (and .Values.auth.rootPassword .Values.auth.existingSecret)
  "tls.peer.existingSecret or tls.peer.issuerRef" (and .Values.tls.peer.existingSecret .Values.tls.peer.issuerRef)
  "tls.client.existingSecret or tls.client.issuerRef" (and $client.existingSecret $client.issuerRef)
  "backup.bucket or backup.existingClaim" (and .Values.backup.bucket .Values.backup.existingClaim)
  "restore.bucket or restore.existingClaim" (and $restore.bucket $restore.existingClaim)
  "restore.at or restore.revision" (and $restore.at $restore.revision)
}}
{{- if $hasBoth }}
{{- fail (printf "Set %s, but not both." $names) }}
{{- end }}
{{- end }}
{{- if and (not $client.enabled) (or $client.existingSecret $client.issuerRef $client.requireCertificate) }}
{{- fail "The values under tls.client need tls.client.enabled=true." }}
{{- end }}
{{- range $port, $tls := .Values.tls }}
{{- if and $tls.privateKey (not $tls.issuerRef) }}
{{- fail (printf "tls.%s.privateKey is a setting for cert-manager, and needs tls.%s.issuerRef." $port $port) }}
{{- end }}
{{- end }}
{{- if and (not .Values.auth.enabled) (or .Values.auth.rootPassword .Values.auth.existingSecret) }}
{{- fail "A root password has no effect without auth.enabled=true." }}
{{- end }}
{{- $members := include (print .Template.BasePath "/statefulset.yaml") . }}
{{- range .Values.extraEnv }}
{{- $flag := trimPrefix "ETCD_" .name | lower | replace "_" "-" }}
{{- if and (hasPrefix "ETCD_" .name) (regexMatch (printf `- "?--%s[="\n]` $flag) $members) }}
{{- fail (printf "A member would not start with both %s in extraEnv and the chart's flag --%s. Put --%s=VALUE into extraArgs instead, which overrides that flag." .name $flag $flag) }}
{{- end }}
{{- end }}
{{- if and .Values.metrics.prometheusRule.enabled (not .Values.metrics.podMonitor.enabled) }}
{{- fail "The alert rules need metrics.podMonitor.enabled=true." }}
{{- end }}

{{- /* Under two aliases, one copy would take over the other's Services.  All copies share .Release. */}}
{{- $owner := get .Release (print "trioetcd/" $name) }}
{{- if and $owner (ne $owner .Template.BasePath) }}
{{- fail (printf "This release uses the chart twice under the name %s. Give the new cluster its own fullnameOverride. A cluster that is already installed must keep its name." $name) }}
{{- end }}
{{- $_ := set .Release (print "trioetcd/" $name) .Template.BasePath }}

{{- /* `helm template` finds no resources, and so skips most of the remaining checks. */}}
{{- $running := dict }}
{{- $foreign := "" }}
{{- range (lookup "apps/v1" "StatefulSet" $namespace "").items }}
{{- $domain := dig "annotations" "trioetcd/cluster-domain" "" .metadata }}
{{- if deepEqual .spec.selector.matchLabels (include "trioetcd.selector" $ | fromYaml) }}
{{- $running = . }}
{{- if or (ne .metadata.name $name) (ne $domain $.Values.clusterDomain) }}
{{- fail (printf "The members' addresses cannot change: keep fullnameOverride=%s and clusterDomain=%s, or restore a backup into a new release." .metadata.name $domain) }}
{{- end }}
{{- else if and $domain (eq .metadata.name $name) }}
{{- fail (printf "The StatefulSet %s belongs to another alias or release. Keep the alias of an installed cluster, and give a new cluster its own fullnameOverride." $name) }}
{{- else if and (not $domain) (eq (dig "labels" "app.kubernetes.io/name" "" .metadata) "etcd") (eq (dig "annotations" "meta.helm.sh/release-name" "" .metadata) $.Release.Name) }}
{{- $foreign = .metadata.name }}
{{- end }}
{{- end }}
{{- if and $foreign (not $running) }}
{{- fail (printf "This release runs the StatefulSet %s from another chart, whose data an upgrade would leave behind. Restore a snapshot into a new release; see `trioetcd manual migration`." $foreign) }}
{{- end }}

{{- if and $running .Values.auth.enabled (not .Values.auth.alreadyEnabled) }}
{{- if not (toJson $running.spec.template | contains "--root-password-file") }}
{{- $etcdctl := include "trioetcd.etcdctl" . | trimSuffix " --user root" }}
{{- fail (printf "The chart cannot enable authentication in an existing cluster. Run `%s user add root` and `%s auth enable`. Then repeat this command with that password, and with auth.alreadyEnabled=true." $etcdctl $etcdctl) }}
{{- end }}
{{- end }}

{{- /* Volumes and generated certificates outlive a release, and contain the members' addresses. */}}
{{- range $kept, $kind := dict (printf "data-%s-0" $name) "PersistentVolumeClaim" (print $name "-peer-tls") "Secret" (print $name "-client-tls") "Secret" }}
{{- $domain := lookup "v1" $kind $namespace $kept | dig "metadata" "annotations" "trioetcd/cluster-domain" $.Values.clusterDomain }}
{{- if ne $domain $.Values.clusterDomain }}
{{- fail (printf "The members' addresses cannot change: the %s %s was made for clusterDomain=%s. Keep that value, or install a release with another name." $kind $kept $domain) }}
{{- end }}
{{- end }}

{{- /* A member may exist if it has a pod or a volume.  The schema allows nine members. */}}
{{- $claims := list }}
{{- $surplus := list }}
{{- $isUnconfirmed := false }}
{{- range $number := until 9 }}
{{- $pod := printf "%s-%d" $name $number }}
{{- $isRemoved := has $pod $.Values.removedMembers }}
{{- $claim := lookup "v1" "PersistentVolumeClaim" $namespace (print "data-" $pod) }}
{{- if $claim }}
{{- $claims = append $claims $claim.metadata.name }}
{{- end }}
{{- if lt $number (int $.Values.replicaCount) }}
{{- if $isRemoved }}
{{- fail (printf "replicaCount includes %s, which is in removedMembers. To add that member again, delete the claim data-%s if it still exists, and take the name off the list (--set 'removedMembers={}')." $pod $pod) }}
{{- end }}
{{- else if or $claim (lt $number (dig "spec" "replicas" 0 $running | int)) }}
{{- $surplus = prepend $surplus $pod }}
{{- $isUnconfirmed = or $isUnconfirmed (not $isRemoved) }}
{{- end }}
{{- end }}

{{- $job := lookup "batch/v1" "Job" $namespace (print $name "-restore") }}
{{- $isRestoring := lookup "v1" "Service" $namespace (print $name "-headless") | dig "metadata" "annotations" "trioetcd/restoring" "" }}
{{- if and $restore.enabled (or $running $claims) (not $isRestoring) }}
{{- fail "A restore does not overwrite a cluster or its volumes. Restore into a release with another name." }}
{{- end }}
{{- if and $isRestoring (not $restore.enabled) (not (dig "status" "succeeded" 0 $job)) }}
{{- fail (printf "The Job %s-restore has not succeeded, so the members could start without data. If it is running, wait for it. If it has failed, read its log, delete the Job, and upgrade with corrected values and restore.enabled=true. If you have rolled back to the restore, the data are intact: run `helm rollback` to a later revision." $name) }}
{{- end }}
{{- if and (not (or $restore.enabled $running $claims)) (values $restore | compact) }}
{{- fail "The values under restore need restore.enabled=true. Without it, the members would start without data." }}
{{- end }}

{{- if $isUnconfirmed }}
{{- fail (include "trioetcd.removalSteps" (list . $surplus)) }}
{{- end }}

{{- define "trioetcd.removalSteps" }}
{{- $ := first . }}
{{- $surplus := last . }}
Lowering replicaCount only stops pods, whose members would still count towards the quorum.
1. While the cluster runs with all its pods, remove these members, one after the other:
{{- range $surplus }}
     {{ include "trioetcd.etcdctl" $ }} member remove {{ . }}
{{- end }}
2. Repeat this command with --set 'removedMembers={ {{- join "," $surplus -}} }'
3. Delete their volumes:
     kubectl -n {{ $.Release.Namespace }} delete pvc {{- range $surplus }} data-{{ . }}{{ end }}
{{- end }}
