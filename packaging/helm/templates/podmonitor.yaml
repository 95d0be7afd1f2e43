{{- if .Values.podMonitor.enabled }}
{{- $metadata := include "pg-replica.metadata" (list . "postgres" "") | fromYaml -}}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata: {{- mergeOverwrite $metadata (pick .Values.podMonitor "labels") | toYaml | nindent 2 }}
spec:
  selector:
    matchLabels: {{- include "pg-replica.selector" (list . "postgres") | nindent 6 }}
  podMetricsEndpoints:
    - { port: http, path: /metrics, interval: {{ .Values.podMonitor.interval }} }
{{- end }}
