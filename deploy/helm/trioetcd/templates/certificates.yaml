{{- /* The certificates of the peer port and of the client port, unless they are in existing Secrets. */}}
{{- $name := include "trioetcd.name" . }}
{{- $namespace := .Release.Namespace }}
{{- $days := 3650 }}
{{- $hosts := dict "peer" (list (print "*." (include "trioetcd.domain" .))) }}
{{- if .Values.tls.client.enabled }}
{{- $names := concat (list "localhost") (.Values.tls.client.extraDnsNames | default list) }}
{{- range list "" (print "." $namespace) (printf ".%s.svc" $namespace) (printf ".%s.svc.%s" $namespace .Values.clusterDomain) }}
{{- $names = concat $names (list (print $name .) (print $name "-headless" .) (print "*." $name "-headless" .)) }}
{{- end }}
{{- $_ := set $hosts "client" $names }}
{{- end }}

{{- range $port, $names := $hosts }}
{{- $tls := get $.Values.tls $port }}
{{- $prefix := printf "%s-%s" $name $port }}
{{- $addresses := eq $port "client" | ternary (list "127.0.0.1") list }}
{{- if $tls.issuerRef }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {{- include "trioetcd.metadata" (list $ (print "-" $port)) | nindent 2 }}
spec:
  secretName: {{ $prefix }}-tls
  issuerRef: {{- toYaml $tls.issuerRef | nindent 4 }}
  commonName: {{ $prefix }}
  dnsNames: {{- toYaml $names | nindent 4 }}
  {{- with $addresses }}
  ipAddresses: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- $key := $tls.privateKey | default (dict "algorithm" "ECDSA" "size" 256) }}
  usages: [digital signature, {{ if eq $key.algorithm "RSA" }}key encipherment, {{ end }}server auth, client auth]
  privateKey: {{- toYaml $key | nindent 4 }}

{{- else if not $tls.existingSecret }}
{{- /* Only a missing Secret is generated.  The CA has its own Secret, which no pod mounts. */}}
{{- $ca := (lookup "v1" "Secret" $namespace (print $prefix "-ca")).data }}
{{- $own := (lookup "v1" "Secret" $namespace (print $prefix "-tls")).data }}
{{- if not (or $ca $own) }}
{{- if and (eq $port "peer") (lookup "apps/v1" "StatefulSet" $namespace $name) }}
{{- fail "The running members would not trust a newly generated CA. Set tls.peer as before. To change the CA with a short outage, run `helm uninstall`, which keeps the data, and install again." }}
{{- end }}
{{- $new := genCAWithKey (print $prefix "-ca") $days (genPrivateKey "ecdsa") }}
{{- $ca = dict "tls.crt" (b64enc $new.Cert) "tls.key" (b64enc $new.Key) }}
{{- end }}
{{- if not $own }}
{{- $issuer := buildCustomCert (get $ca "tls.crt") (get $ca "tls.key") }}
{{- $new := genSignedCertWithKey $prefix $addresses $names $days $issuer (genPrivateKey "ecdsa") }}
{{- $own = dict "tls.crt" (b64enc $new.Cert) "tls.key" (b64enc $new.Key) "ca.crt" (get $ca "tls.crt") }}
{{- end }}
{{- range $suffix, $data := dict "ca" $ca "tls" $own }}
{{- if $data }}
---
apiVersion: v1
kind: Secret
metadata: {{- include "trioetcd.metadata" (list $ (printf "-%s-%s" $port $suffix)) | nindent 2 }}
  annotations:
    helm.sh/resource-policy: keep
    trioetcd/cluster-domain: {{ quote $.Values.clusterDomain }}
type: kubernetes.io/tls
data: {{- toYaml $data | nindent 2 }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
