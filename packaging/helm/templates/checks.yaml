{{- /* Refuses what the schema cannot. "helm template" sees no volumes or pods, and skips the checks of those. */ -}}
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
{{- if not (regexMatch "^(kubernetes-[0-9a-f]{12})?$" (.Values.backup.replaceOriginal | default "" | toString)) }}
  {{- fail "backup.replaceOriginal must name this Kubernetes cluster; set only backup.restore, and take the name from the first pod's log" }}
{{- end }}
{{- if and .Values.persistence.copiedTo .Values.persistence.movedTo }}
  {{- fail "persistence.copiedTo and persistence.movedTo are both set; use only one" }}
{{- end }}

{{- /* Helm takes the namespace from its record of the release, so an upgrade of a copied record would change the original. */}}
{{- $destination := .Values.persistence.copiedTo | default .Values.persistence.movedTo }}
{{- if and $destination (ne $destination .Release.Namespace) (not (regexMatch "^kubernetes-[0-9a-f]{12}$" $destination)) }}
  {{- fail (printf "persistence.copiedTo or movedTo is %q, but this release is in namespace %q; see \"Copies\" in docs/setup/kubernetes.md" $destination .Release.Namespace) }}
{{- end }}
{{- $host := dig "data" "host" "" (lookup "v1" "Secret" .Release.Namespace (print $name "-app")) | b64dec }}
{{- if and $host (not .Values.auth.existingSecret) (not (regexMatch (printf "^%s(-proxy)?[.]%s[.]" $name .Release.Namespace) $host)) }}
  {{- fail (printf "Secret \"%s-app\" is a copy, which leads applications to %s; run \"kubectl delete secret -n %s -l app.kubernetes.io/instance=%s\", and set persistence.copiedTo or movedTo" $name $host .Release.Namespace .Release.Name) }}
{{- end }}
{{- if and (hasPrefix (print $name "-proxy.") $host) (not (or .Values.auth.existingSecret (include "pg-replica.proxyService" .))) }}
  {{- fail (printf "the \"uri\" in Secret \"%s-app\" needs proxyService.enabled; if no application uses it, also set auth.existingSecret=%s-app" $name $name) }}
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

{{- if and (or $used .Values.backup.restore) (not (and $destination .Release.IsInstall)) }}
  {{- range $value, $suffix := dict "existingSecret" "-app" "existingClusterSecret" "-cluster" }}
    {{- if not (or (get $.Values.auth $value) (lookup "v1" "Secret" $.Release.Namespace (print $name $suffix))) }}
      {{- fail (printf "Secret \"%s%s\" is missing, and a new password would not match the existing database; restore that Secret, or set auth.%s or, for copied volumes, persistence.copiedTo" $name $suffix $value) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $size := dig "spec" "replicas" 0 $running | int }}
{{- if le (mul 2 .Values.replicaCount) $size }}
  {{- fail (printf "the remaining pods would be no majority of %d if the others failed to leave; set replicaCount to %d first" $size (add1 (div $size 2))) }}
{{- end }}

{{- /* A repository that the running pods already name is not new, so it needs no choice. While volumes grow, they have no StatefulSet. */}}
{{- with .Values.backup }}
  {{- $isInUse := contains (print "--repo=" .repository | toJson) ($running | default (lookup "v1" "Pod" $.Release.Namespace (print $name "-0")) | toJson) }}
  {{- if and .passphraseSecret .noEncryption }}
    {{- fail "backup.passphraseSecret and backup.noEncryption are both set; use only one" }}
  {{- else if and .repository (not (or .passphraseSecret .noEncryption $isInUse)) }}
    {{- fail "backup.repository would get the data and the configuration's secrets unencrypted; set backup.passphraseSecret, or decline with backup.noEncryption=true, which a repository with unencrypted backups needs" }}
  {{- end }}
{{- end }}

{{- /*
A replaced pod may be unable to return to a machine or zone that it shares, and its volume may not let it go elsewhere. Reading a Node
takes rights beyond the namespace, so that is done only for another topologyKey, and only until the rule is in force.
*/}}
{{- $required := "requiredDuringSchedulingIgnoredDuringExecution" }}
{{- $isInForce := false }}
{{- range dig "spec" "template" "spec" "affinity" "podAntiAffinity" $required list $running }}
  {{- $isInForce = or $isInForce (eq .topologyKey $.Values.topologyKey) }}
{{- end }}
{{- if and (eq .Values.podAntiAffinity "required") (not $isInForce) (not (dig "podAntiAffinity" $required "" (.Values.affinity | default dict))) }}
  {{- $occupants := dict }}
  {{- range until (int .Values.replicaCount) }}
    {{- $podName := printf "%s-%d" $name . }}
    {{- $place := dig "spec" "nodeName" "" (lookup "v1" "Pod" $.Release.Namespace $podName) }}
    {{- if and $place (ne $.Values.topologyKey "kubernetes.io/hostname") }}
      {{- $place = dig "metadata" "labels" $.Values.topologyKey "" (lookup "v1" "Node" "" $place) }}
    {{- end }}
    {{- with $place }}
      {{- if hasKey $occupants . }}
        {{- fail (printf "%s and %s both run on %s, so podAntiAffinity=required could leave one of them unschedulable; move one elsewhere first, or add --set podAntiAffinity=preferred" (get $occupants .) $podName .) }}
      {{- end }}
      {{- $_ := set $occupants . $podName }}
    {{- end }}
  {{- end }}
{{- end }}

{{- /*
Kubernetes replaces the pods from the highest number down, and does not wait for a lower one that is down. An update is
therefore safe only if it reaches the failed pods first. Without a majority, there is no service to protect.
*/}}
{{- $replacesPods := ne (dig "metadata" "annotations" "checksum/pod" "" $running) (include "pg-replica.postgresPod" . | sha256sum) }}
{{- if and $replacesPods (not .Values.updateWhileDown) }}
  {{- $down := list }}
  {{- $takesAnother := false }}
  {{- range until $size }}
    {{- $podName := printf "%s-%d" $name . }}
    {{- $pod := lookup "v1" "Pod" $.Release.Namespace $podName }}
    {{- $isReady := false }}
    {{- range dig "status" "conditions" list $pod }}
      {{- if and (eq .type "Ready") (eq .status "True") (not $pod.metadata.deletionTimestamp) }}{{ $isReady = true }}{{ end }}
    {{- end }}
    {{- if not $isReady }}{{ $down = append $down $podName }}{{ else if $down }}{{ $takesAnother = true }}{{ end }}
  {{- end }}
  {{- if and $takesAnother (lt (mul 2 (len $down)) $size) }}
    {{- fail (printf "this update would stop another pod while %s is not ready; bring that pod back first. If it needs this update, set updateWhileDown=true and then delete it" (first $down)) }}
  {{- end }}
{{- end }}
