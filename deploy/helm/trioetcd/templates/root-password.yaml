{{- if and .Values.auth.enabled (not .Values.auth.existingSecret) }}
{{- $name := include "trioetcd.name" . }}
{{- $namespace := .Release.Namespace }}
{{- $given := .Values.auth.rootPassword | default "" }}
{{- $stored := lookup "v1" "Secret" $namespace (print $name "-root") | dig "data" "password" "" | b64dec }}
{{- $hasData := or .Values.restore.enabled (lookup "apps/v1" "StatefulSet" $namespace $name) (lookup "v1" "PersistentVolumeClaim" $namespace (printf "data-%s-0" $name)) }}
{{- if or (gt (len $given) 72) (regexMatch `[\r\n]|^\s+$` $given) }}
{{- fail "auth.rootPassword must be one line of at most 72 bytes." }}
{{- end }}
{{- if and $given $stored (ne $given $stored) }}
{{- fail (printf "auth.rootPassword differs from the Secret %s-root, and Helm cannot change the password of an existing cluster. If the cluster exists, run `%s user passwd root`. Then delete that Secret, and repeat this command." $name (include "trioetcd.etcdctl" .)) }}
{{- end }}
{{- if and $hasData (not (or $given $stored)) }}
{{- fail "An existing or restored cluster keeps its users, so a generated password would not work. Give its root password in auth.existingSecret or auth.rootPassword. If it has no authentication, set auth.enabled=false." }}
{{- end }}
apiVersion: v1
kind: Secret
metadata: {{- include "trioetcd.metadata" (list . "-root") | nindent 2 }}
  annotations:
    helm.sh/resource-policy: keep # like the volumes, which are useless without it
immutable: true # `helm template` generates another password each time, which must not replace this one
data:
  password: {{ or $stored $given (randAlphaNum 32) | b64enc | quote }}
{{- end }}
