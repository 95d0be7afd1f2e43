{{- if .Values.podDisruptionBudget.enabled }}
{{- range $component, $suffix := dict "postgres" "" "pooler" "-pooler" }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "pg-replica.metadata" (list $ $component $suffix) | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "pg-replica.selector" (list $ $component) | nindent 6 }}
{{- end }}
{{- end }}
