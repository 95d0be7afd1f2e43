{{- $name := include "pg-replica.fullname" . }}
{{- $metadata := include "pg-replica.metadata" (list . "test" "-test") | fromYaml }}
{{- $_ := set $metadata "annotations" (dict "helm.sh/hook" "test") -}}
apiVersion: v1
kind: Pod
metadata: {{- include "pg-replica.podMetadata" (list . "test") | fromYaml | merge $metadata | toYaml | nindent 2 }}
spec:
  {{- include "pg-replica.pod" . | nindent 2 }}
  automountServiceAccountToken: false
  restartPolicy: Never
  containers:
    - name: test
      {{- include "pg-replica.container" . | nindent 6 }}
      command: [bash, /chart/test.sh, {{ $name }}, {{ $name }}-read, {{ quote .Values.replicaCount }}]
      env:
        - { name: PGUSER, value: {{ quote .Values.auth.username }} }
        - { name: PGDATABASE, value: {{ quote .Values.auth.database }} }
        - { name: CHART_PROXY, value: {{ include "pg-replica.proxyService" . | quote }} }
        {{- if include "pg-replica.generatedTlsSecret" . }}
        - { name: CHART_POOLED_SSLMODE, value: verify-full }
        {{- end }}
        {{- if include "pg-replica.repository" . }}
        - { name: CHART_BACKUPS, value: "on" }
        {{- end }}
      resources:
        requests: { cpu: 10m }
        limits: { cpu: 500m, memory: 128Mi }
      volumeMounts:
        - { name: chart, mountPath: /chart }
        - { name: secrets, mountPath: /secrets }
        - { name: ca, mountPath: /ca }
  volumes:
    - { name: chart, configMap: { name: {{ $name }} } }
    - { name: ca, configMap: { name: {{ $name }}-ca } }
    - name: secrets
      projected:
        sources:
          - {{ include "pg-replica.secretFile" (list (include "pg-replica.appSecret" .) "password") }}
          - {{ include "pg-replica.secretFile" (list (include "pg-replica.clusterSecret" .) "superuser-password") }}
