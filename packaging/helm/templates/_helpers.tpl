{{/* It is never shortened, because two releases could then share their volumes. */}}
{{- define "pg-replica.fullname" -}}
{{- $usual := contains .Chart.Name .Release.Name | ternary .Release.Name (printf "%s-%s" .Release.Name .Chart.Name) -}}
{{- .Values.fullnameOverride | default $usual -}}
{{- end }}

{{/* What follows a Service's name. */}}
{{- define "pg-replica.domain" -}}
{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/*
What follows a database pod's name, for use in a variable. Kubernetes fills in the namespace, so that manifests that are
restored in another one do not lead to the original's pods.
*/}}
{{- define "pg-replica.nodeDomain" -}}
{{ include "pg-replica.fullname" . }}-nodes.$(CHART_NAMESPACE).svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* Empty if HAProxy is turned off. "helm upgrade --reuse-values" from a chart before 0.6.0 leaves proxyService unset. */}}
{{- define "pg-replica.proxyService" -}}
{{ if dig "enabled" true (.Values.proxyService | default dict) }}{{ include "pg-replica.fullname" . }}-proxy{{ end }}
{{- end }}

{{/*
Takes a Service's values. A cancel request is a new connection, which must reach the pod that has the query. Some cloud load
balancers refuse a Service with an affinity. The timeout, which counts from a client's last new connection, is the longest allowed.
*/}}
{{- define "pg-replica.serviceType" -}}
{{- $type := .type | default "ClusterIP" -}}
type: {{ $type }}
{{- if eq "ClientIP" (.sessionAffinity | default (eq $type "LoadBalancer" | ternary "None" "ClientIP")) }}
sessionAffinity: ClientIP
sessionAffinityConfig: { clientIP: { timeoutSeconds: 86400 } }
{{- end }}
{{- end }}

{{- define "pg-replica.shellWord" -}}
{{ replace "'" "'\\''" . | squote }}
{{- end }}

{{/* Takes a list of the context and a component. */}}
{{- define "pg-replica.selector" -}}
app.kubernetes.io/name: {{ (first .).Chart.Name }}
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ index . 1 }}
{{- end }}

{{/* Takes a list of the context, a component and a suffix for the name. */}}
{{- define "pg-replica.metadata" -}}
{{- $root := first . -}}
name: {{ include "pg-replica.fullname" $root }}{{ last . }}
namespace: {{ $root.Release.Namespace | quote }}
labels:
  {{- include "pg-replica.selector" . | nindent 2 }}
  app.kubernetes.io/version: {{ $root.Chart.AppVersion | quote }}
  app.kubernetes.io/managed-by: {{ $root.Release.Service }}
  helm.sh/chart: {{ $root.Chart.Name }}-{{ $root.Chart.Version | replace "+" "_" }}
{{- end }}

{{/* Takes a list of the context and a component. */}}
{{- define "pg-replica.podMetadata" -}}
labels: {{- merge (include "pg-replica.selector" . | fromYaml) (first .).Values.podLabels | toYaml | nindent 2 }}
annotations: {{- merge (dict "kubectl.kubernetes.io/default-container" (last .)) (first .).Values.podAnnotations | toYaml | nindent 2 }}
{{- end }}

{{- define "pg-replica.pod" -}}
enableServiceLinks: false
securityContext: {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- range $key, $value := pick .Values "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" }}
{{- if $value }}
{{ dict $key $value | toYaml }}
{{- end }}
{{- end }}
{{- end }}

{{- define "pg-replica.container" -}}
image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext: {{- toYaml .Values.securityContext | nindent 2 }}
terminationMessagePolicy: FallbackToLogsOnError
{{- end }}

{{/* Takes a list of the context, a component, and "preferred" or "required". */}}
{{- define "pg-replica.antiAffinity" -}}
{{- $labels := include "pg-replica.selector" . | fromYaml -}}
{{- $term := dict "topologyKey" (first .).Values.topologyKey "labelSelector" (dict "matchLabels" $labels) -}}
podAntiAffinity:
  {{ last . }}DuringSchedulingIgnoredDuringExecution:
    - {{ eq (last .) "required" | ternary $term (dict "weight" 100 "podAffinityTerm" $term) | toJson }}
{{- end }}

{{- define "pg-replica.appSecret" -}}
{{ .Values.auth.existingSecret | default (printf "%s-app" (include "pg-replica.fullname" .)) }}
{{- end }}

{{- define "pg-replica.clusterSecret" -}}
{{ .Values.auth.existingClusterSecret | default (printf "%s-cluster" (include "pg-replica.fullname" .)) }}
{{- end }}

{{/*
Empty if the pooled address has no generated certificate. With existing Secrets, every rendering must be the same, so none is
generated. One from before stays in use, because applications verify it.
*/}}
{{- define "pg-replica.generatedTlsSecret" -}}
{{- $secret := print (include "pg-replica.fullname" .) "-pooler-tls" -}}
{{ if and (not .Values.pooler.tlsSecret) (or (not .Values.auth.existingSecret) (lookup "v1" "Secret" .Release.Namespace $secret)) }}{{ $secret }}{{ end }}
{{- end }}

{{/* Where the URIs expect the ConfigMap of the CAs in an application's pod. */}}
{{- define "pg-replica.caDirectory" -}}
/etc/{{ include "pg-replica.fullname" . }}-ca
{{- end }}

{{/* The TLS parameters of an address that passes a node's certificate on. That names no Service, but its CA serves only this cluster. */}}
{{- define "pg-replica.nodeTls" -}}
sslmode=verify-ca&sslrootcert={{ include "pg-replica.caDirectory" . }}/ca.crt
{{- end }}

{{/* A source of a projected volume. Takes a list of a Secret, its key, and the file's name if that differs. */}}
{{- define "pg-replica.secretFile" -}}
secret: { name: {{ first . | quote }}, items: [{ key: {{ index . 1 }}, path: {{ last . }} }] }
{{- end }}

{{/* Kubernetes would expand $(NAME) in an argument or a variable. */}}
{{- define "pg-replica.literal" -}}
{{ replace "$" "$$" . | quote }}
{{- end }}

{{/* Takes a list of a name and a value. Without toJson, a large number would get an exponent. */}}
{{- define "pg-replica.assignment" -}}
{{ include "pg-replica.literal" (printf "%s=%s" (first .) (kindIs "string" (last .) | ternary (last .) (toJson (last .)))) }}
{{- end }}

{{/* The options that name the backup repository, as a YAML list. Empty without backups. */}}
{{- define "pg-replica.repository" -}}
{{- with .Values.backup }}
{{- if or .repository .existingClaim }}
- {{ printf "--repo=%s" (.repository | default "/var/lib/pgbackrest/repository") | quote }}
{{- if .optionsSecret }}
- --options-file=/secrets/backup-options
{{- end }}
{{- if .passphraseSecret }}
- --passphrase-file=/secrets/backup-passphrase
{{- end }}
{{- range .extraArgs }}
- {{ quote . }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
