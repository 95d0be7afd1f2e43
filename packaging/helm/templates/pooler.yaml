{{- $name := include "pg-replica.fullname" . }}
{{- $tlsSecret := .Values.pooler.tlsSecret | default (include "pg-replica.generatedTlsSecret" .) -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "pg-replica.metadata" (list . "pooler" "-pooler") | nindent 2 }}
spec:
  replicas: {{ .Values.pooler.replicaCount }}
  selector:
    matchLabels: {{- include "pg-replica.selector" (list . "pooler") | nindent 6 }}
  template:
    metadata:
      {{- include "pg-replica.podMetadata" (list . "pooler") | nindent 6 }}
    spec:
      {{- include "pg-replica.pod" . | nindent 6 }}
      automountServiceAccountToken: false
      affinity: {{- include "pg-replica.antiAffinity" (list . "pooler" "preferred") | nindent 8 }}
      containers:
        - name: pooler
          {{- include "pg-replica.container" . | nindent 10 }}
          args:
            - pooler
            - --user={{ prepend .Values.pooler.extraUsers .Values.auth.username | uniq | join "," }}
            - --pool-mode={{ .Values.pooler.poolMode }}
            - --client-rules
            {{- if include "pg-replica.proxyService" . }}
            - --proxies
            {{- with (.Values.proxyService).admit }}
            - {{ print "--admit=" (join "," .) | quote }}
            {{- end }}
            {{- end }}
            {{- if $tlsSecret }}
            - --cert=/secrets/tls.crt
            - --key=/secrets/tls.key
            {{- end }}
            {{- range $parameter, $value := .Values.pooler.parameters }}
            {{- if not (kindIs "invalid" $value) }}
            - --set
            - {{ include "pg-replica.assignment" (list $parameter $value) }}
            {{- end }}
            {{- end }}
          env:
            - { name: CHART_NAMESPACE, valueFrom: { fieldRef: { fieldPath: metadata.namespace } } }
            - { name: PG_REPLICA_JOIN_SECRET_FILE, value: /secrets/join-secret }
            # A pooler learns of the other nodes, so scaling does not replace it.
            - name: PG_REPLICA_PEERS
              value: >-
                {{- range until 3 }}
                {{ $name }}-{{ . }}={{ $name }}-{{ . }}.{{ include "pg-replica.nodeDomain" $ }}
                {{- end }}
          ports:
            - { name: postgresql, containerPort: 6432 }
            {{- if include "pg-replica.proxyService" . }}
            - { name: primary, containerPort: 5000 }
            - { name: read, containerPort: 5001 }
            {{- end }}
          # The port opens once the cluster exists, which can take as long as a restore.
          startupProbe: { tcpSocket: { port: {{ if include "pg-replica.proxyService" . }}primary{{ else }}postgresql{{ end }} }, periodSeconds: 2, failureThreshold: 43200 }
          readinessProbe: { tcpSocket: { port: postgresql } }
          livenessProbe: { tcpSocket: { port: postgresql } }
          lifecycle:
            # New connections arrive until the Service has dropped this pod.
            preStop:
              exec: { command: [sleep, "5"] }
          resources: {{- toYaml .Values.pooler.resources | nindent 12 }}
          volumeMounts:
            - { name: run, mountPath: /var/run/postgresql }
            - { name: tmp, mountPath: /tmp }
            - { name: secrets, mountPath: /secrets }
      volumes:
        - { name: run, emptyDir: { medium: Memory } }
        - { name: tmp, emptyDir: { medium: Memory } }
        - name: secrets
          projected:
            defaultMode: 288 # 0440
            sources:
              - {{ include "pg-replica.secretFile" (list (include "pg-replica.clusterSecret" .) "join-secret") }}
              {{- with $tlsSecret }}
              - secret: { name: {{ quote . }} }
              {{- end }}
