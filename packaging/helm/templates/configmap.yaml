apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "pg-replica.metadata" (list . "postgres" "") | nindent 2 }}
data:
  idle-pods: {{ join " " .Values.idlePods | quote }}
  replicas: {{ quote .Values.replicaCount }}
  {{- (.Files.Glob "scripts/*").AsConfig | nindent 2 }}
