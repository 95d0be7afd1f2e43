{{- $name := include "pg-replica.fullname" . -}}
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
            {{- if .Values.pooler.tlsSecret }}
            - --cert=/secrets/tls.crt
            - --key=/secrets/tls.key
            {{- end }}
            {{- range $parameter, $value := .Values.pooler.parameters }}
            - --set
            - {{ include "pg-replica.assignment" (list $parameter $value) }}
            {{- end }}
          env:
            - { name: PG_REPLICA_JOIN_SECRET_FILE, value: /secrets/join-secret }
            # A pooler learns of the other nodes, so scaling does not replace it.
            - name: PG_REPLICA_PEERS
              value: >-
                {{- range until 3 }}
                {{ $name }}-{{ . }}={{ $name }}-{{ . }}.{{ $name }}-nodes.{{ include "pg-replica.domain" $ }}
                {{- end }}
          ports:
            - { name: postgresql, containerPort: 6432 }
          # The port opens once the cluster exists, which can take as long as a restore.
          startupProbe: { tcpSocket: { port: postgresql }, periodSeconds: 2, failureThreshold: 43200 }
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
              {{- with .Values.pooler.tlsSecret }}
              - secret: { name: {{ quote . }} }
              {{- end }}
