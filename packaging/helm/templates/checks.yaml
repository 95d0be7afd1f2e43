{{- /* Refuses what the schema cannot. "helm template" sees no volumes, and skips the checks of those. */ -}}
{{- $name := include "pg-replica.fullname" . }}
{{- if not (regexMatch "^[a-z][-a-z0-9]{0,51}$" $name) }}
  {{- fail (printf "the name %q must begin with a letter, and have no dots and at most 52 characters; set fullnameOverride" $name) }}
{{- end }}
{{- if regexMatch "^(pg_.*|postgres|pgbouncer|public|none)$" .Values.auth.username }}
  {{- fail (printf "auth.username %q is reserved; choose another name for the application's role" .Values.auth.username) }}
{{- end }}
{{- if regexMatch "^(postgres|pgbouncer|template[01])$" .Values.auth.database }}
  {{- fail (printf "auth.database %q is reserved; choose another name for the application's database" .Values.auth.database) }}
{{- end }}
{{- if and .Values.backup.repository .Values.backup.existingClaim }}
  {{- fail "backup.repository and backup.existingClaim are both set; use only one" }}
{{- end }}
{{- if and .Values.backup.restore (not (include "pg-replica.repository" .)) }}
  {{- fail "backup.restore needs backup.repository or backup.existingClaim" }}
{{- end }}

{{- $selector := include "pg-replica.selector" (list . "postgres") | fromYaml }}
{{- $used := list }}
{{- $unused := list }}
{{- range (lookup "v1" "PersistentVolumeClaim" .Release.Namespace "").items }}
  {{- $labels := .metadata.labels | default dict }}
  {{- if regexMatch (printf "^data-%s-[0-%d]$" $name (sub $.Values.replicaCount 1)) .metadata.name }}
    {{- $used = append $used .metadata.name }}
  {{- else if deepEqual $labels (merge (dict) $selector $labels) }}
    {{- $unused = append $unused .metadata.name }}
  {{- end }}
{{- end }}
{{- if and $unused (not $used) }}
  {{- fail (printf "this would create a second cluster beside the one on %s; use the earlier fullnameOverride and replicaCount, or delete those claims" (join ", " $unused)) }}
{{- end }}

{{- if or $used .Values.backup.restore }}
  {{- range $value, $suffix := dict "existingSecret" "-app" "existingClusterSecret" "-cluster" }}
    {{- if not (or (get $.Values.auth $value) (lookup "v1" "Secret" $.Release.Namespace (print $name $suffix))) }}
      {{- fail (printf "Secret \"%s%s\" is missing, and a new password would not match the existing database; restore that Secret, or set auth.%s" $name $suffix $value) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- $size := dig "spec" "replicas" 0 (lookup "apps/v1" "StatefulSet" .Release.Namespace $name) | int }}
{{- if le (mul 2 .Values.replicaCount) $size }}
  {{- fail (printf "the remaining pods would be no majority of %d if the others failed to leave; set replicaCount to %d first" $size (add1 (div $size 2))) }}
{{- end }}
