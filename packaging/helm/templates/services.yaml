{{- if include "pg-replica.proxyService" . }}
{{- /* HAProxy serves every role, so its ports are not added to a Service that may have been exposed for the pool's roles alone. */ -}}
apiVersion: v1
kind: Service
metadata:
  {{- include "pg-replica.metadata" (list . "pooler" "-proxy") | nindent 2 }}
  annotations: {{- (.Values.proxyService).annotations | default dict | toYaml | nindent 4 }}
spec:
  {{- include "pg-replica.serviceType" (.Values.proxyService | default dict) | nindent 2 }}
  selector: {{- include "pg-replica.selector" (list . "pooler") | nindent 4 }}
  ports:
    - { name: primary, port: 5000, targetPort: primary }
    - { name: pooled, port: 6432, targetPort: postgresql }
    - { name: read, port: 5001, targetPort: read }
---
{{- end }}
apiVersion: v1
kind: Service
metadata:
  {{- include "pg-replica.metadata" (list . "pooler" "") | nindent 2 }}
  annotations: {{- toYaml .Values.service.annotations | nindent 4 }}
spec:
  {{- include "pg-replica.serviceType" .Values.service | nindent 2 }}
  selector: {{- include "pg-replica.selector" (list . "pooler") | nindent 4 }}
  ports:
    - { name: postgresql, port: 5432, targetPort: postgresql }
---
apiVersion: v1
kind: Service
metadata:
  {{- include "pg-replica.metadata" (list . "postgres" "-read") | nindent 2 }}
  annotations: {{- toYaml .Values.readService.annotations | nindent 4 }}
spec:
  {{- include "pg-replica.serviceType" .Values.readService | nindent 2 }}
  selector: {{- include "pg-replica.selector" (list . "postgres") | nindent 4 }}
  ports:
    - { name: postgresql, port: 5432, targetPort: postgresql }
---
apiVersion: v1
kind: Service
metadata:
  {{- include "pg-replica.metadata" (list . "postgres" "-nodes") | nindent 2 }}
spec:
  clusterIP: None
  # The nodes must find one another in order to become ready.
  publishNotReadyAddresses: true
  selector: {{- include "pg-replica.selector" (list . "postgres") | nindent 4 }}
  ports:
    - { name: postgresql, port: 5432, targetPort: postgresql }
    - { name: raft, port: 7400, targetPort: raft }
    # The proxies use TLS on this port, so a service mesh must not take it for plain HTTP.
    - { name: http, port: 8008, targetPort: http, appProtocol: tcp }
