{{- /*
These values are not in the pod template, because they must reach pods that are not ready, which an update does not get past.
*/ -}}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "pg-replica.metadata" (list . "postgres" "") | nindent 2 }}
data:
  idle-pods: {{ join " " .Values.idlePods | quote }}
  replicas: {{ quote .Values.replicaCount }}
  namespace: {{ quote .Release.Namespace }}
  restore-option: {{ if .Values.backup.restore }}{{ include "pg-replica.shellWord" (print "--to=" (.Values.backup.restoreTo | default "latest")) | quote }}{{ else }}""{{ end }}
  replace-original: {{ .Values.backup.replaceOriginal | default "" | quote }}
  copied-to: {{ .Values.persistence.copiedTo | default "" | quote }}
  moved-to: {{ .Values.persistence.movedTo | default "" | quote }}
  {{- (.Files.Glob "scripts/*").AsConfig | nindent 2 }}
