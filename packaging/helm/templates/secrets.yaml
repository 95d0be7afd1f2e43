{{- /*
Like the volumes, the passwords outlast the release. The Secrets are immutable because "helm template" cannot look them up, and generates
other values each time. Kubernetes then refuses the change, instead of locking out the clients.
*/ -}}
{{- $name := include "pg-replica.fullname" . }}
{{- if not .Values.auth.existingClusterSecret }}
{{- $kept := (lookup "v1" "Secret" .Release.Namespace (include "pg-replica.clusterSecret" .)).data | default dict }}
---
apiVersion: v1
kind: Secret
metadata:
  {{- include "pg-replica.metadata" (list . "postgres" "-cluster") | nindent 2 }}
  annotations:
    helm.sh/resource-policy: keep
immutable: true
data:
  {{- range list "superuser-password" "join-secret" }}
  {{ . }}: {{ get $kept . | default (randAlphaNum 43 | b64enc) | quote }}
  {{- end }}
{{- end }}
{{- if not .Values.auth.existingSecret }}
{{- $kept := (lookup "v1" "Secret" .Release.Namespace (include "pg-replica.appSecret" .)).data | default dict }}
{{- $password := get $kept "password" | b64dec | default (randAlphaNum 32) }}
{{- $start := printf "postgresql://%s:%s@" .Values.auth.username (urlquery $password | replace "+" "%20") }}
{{- $domain := include "pg-replica.domain" . }}
{{- $proxy := include "pg-replica.proxyService" . }}
{{- $direct := printf "/%s?%s" .Values.auth.database (include "pg-replica.nodeTls" .) }}
{{- $pooled := printf "/%s?sslmode=verify-full&sslrootcert=%s/pooler.crt" .Values.auth.database (include "pg-replica.caDirectory" .) }}
{{- $host := printf "%s.%s" ($proxy | default $name) $domain }}
{{- $port := empty $proxy | ternary "5432" "5000" }}
{{- /* The addresses of an existing Secret stay as they are, because running applications depend on them. */}}
---
apiVersion: v1
kind: Secret
metadata:
  {{- include "pg-replica.metadata" (list . "postgres" "-app") | nindent 2 }}
  annotations:
    helm.sh/resource-policy: keep
immutable: true
data:
  host: {{ $kept.host | default (b64enc $host) | quote }}
  port: {{ $kept.port | default (b64enc $port) | quote }}
  database: {{ b64enc .Values.auth.database | quote }}
  username: {{ b64enc .Values.auth.username | quote }}
  password: {{ b64enc $password | quote }}
  uri: {{ $kept.uri | default (print $start $host ":" $port (empty $proxy | ternary $pooled $direct) | b64enc) | quote }}
  read-uri: {{ get $kept "read-uri" | default (print $start $name "-read." $domain ":5432" $direct "&options=--default_transaction_read_only%3Don" | b64enc) | quote }}
{{- if $proxy }}
{{- /*
An immutable Secret cannot gain keys in an upgrade, or lose them in a rollback, so these have their own.
They name no namespace, so that a copy of them does not lead to the original. They are kept only with the password that they contain.
*/}}
{{- $uris := and $kept (lookup "v1" "Secret" .Release.Namespace (print $name "-uris")).data | default dict }}
---
apiVersion: v1
kind: Secret
metadata:
  {{- include "pg-replica.metadata" (list . "postgres" "-uris") | nindent 2 }}
immutable: true
data:
  primary: {{ $uris.primary | default (print $start $proxy ":5000" $direct | b64enc) | quote }}
  pooled: {{ $uris.pooled | default (print $start $proxy ":6432" $pooled | b64enc) | quote }}
  read: {{ $uris.read | default (print $start $proxy ":5001" $direct | b64enc) | quote }}
{{- end }}
{{- end }}
