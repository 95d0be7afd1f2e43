{{- /*
The certificates with which applications verify the servers. The database pods add "ca.crt" to the ConfigMap, because the cluster
creates and rotates its CA itself. "pooler.crt" is the CA of the pooled address. A generated one has issued only that certificate,
and its key is not stored.
*/ -}}
{{- $name := include "pg-replica.fullname" . }}
{{- $tls := dict }}
{{- if include "pg-replica.generatedTlsSecret" . }}
{{- $tls = (lookup "v1" "Secret" .Release.Namespace (include "pg-replica.generatedTlsSecret" .)).data }}
{{- if not $tls }}
  {{- $hosts := list }}
  {{- range $service := list $name (print $name "-proxy") }}
    {{- range list "" (print "." $.Release.Namespace) (print "." $.Release.Namespace ".svc") (print "." (include "pg-replica.domain" $)) }}
      {{- $hosts = append $hosts (print $service .) }}
    {{- end }}
  {{- end }}
  {{- $ca := genCAWithKey "pg_replica pooler CA" 7300 (genPrivateKey "ecdsa") }}
  {{- $pair := genSignedCertWithKey "pgbouncer" nil $hosts 7300 $ca (genPrivateKey "ecdsa") }}
  {{- $tls = dict "ca.crt" (b64enc $ca.Cert) "tls.crt" (b64enc $pair.Cert) "tls.key" (b64enc $pair.Key) }}
{{- end }}
---
apiVersion: v1
kind: Secret
metadata:
  {{- include "pg-replica.metadata" (list . "pooler" "-pooler-tls") | nindent 2 }}
  annotations:
    helm.sh/resource-policy: keep
type: kubernetes.io/tls
immutable: true
data: {{- toYaml $tls | nindent 2 }}
{{- else if .Values.pooler.tlsSecret }}
{{- $tls = (lookup "v1" "Secret" .Release.Namespace .Values.pooler.tlsSecret).data | default dict }}
{{- end }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "pg-replica.metadata" (list . "postgres" "-ca") | nindent 2 }}
{{- with get $tls "ca.crt" }}
data:
  pooler.crt: {{ b64dec . | quote }}
{{- else }}
# An upgrade that dropped this field would also delete "ca.crt".
data: {}
{{- end }}
