{{/* The pod template of the StatefulSet. Any change of it replaces the pods. */}}
{{- define "pg-replica.postgresPod" -}}
{{- $name := include "pg-replica.fullname" . }}
{{- $repository := include "pg-replica.repository" . | fromYamlArray -}}
metadata:
  {{- include "pg-replica.podMetadata" (list . "postgres") | nindent 2 }}
spec:
  {{- include "pg-replica.pod" . | nindent 2 }}
  serviceAccountName: {{ $name }}
  terminationGracePeriodSeconds: {{ int .Values.terminationGracePeriodSeconds }}
  {{- $apart := include "pg-replica.antiAffinity" (list . "postgres" .Values.podAntiAffinity) | fromYaml }}
  affinity: {{- mergeOverwrite $apart .Values.affinity | toYaml | nindent 4 }}
  {{- with .Values.topologySpreadConstraints }}
  topologySpreadConstraints: {{- toYaml . | nindent 4 }}
  {{- end }}
  containers:
    - name: postgres
      {{- include "pg-replica.container" . | nindent 6 }}
      command: [tini, -s, --, bash, /chart/start.sh]
      args:
        - postgres
        {{- if $repository }}
        # "backup setup" then needs no restart. It replaces the command.
        - "--archive_mode=on"
        - "--archive_command=:"
        {{- end }}
        {{- range $parameter, $value := .Values.parameters }}
        {{- if not (kindIs "invalid" $value) }}
        - -c
        - {{ include "pg-replica.assignment" (list $parameter $value) }}
        {{- end }}
        {{- end }}
      env:
        - { name: CHART_NAMESPACE, valueFrom: { fieldRef: { fieldPath: metadata.namespace } } }
        - { name: CHART_DOMAIN, value: {{ include "pg-replica.nodeDomain" . | quote }} }
        - { name: CHART_USER, value: {{ quote .Values.auth.username }} }
        - { name: POSTGRES_DB, value: {{ quote .Values.auth.database }} }
        - { name: POSTGRES_PASSWORD_FILE, value: /secrets/superuser-password }
        - { name: PG_REPLICA_JOIN_SECRET_FILE, value: /secrets/join-secret }
        - { name: PG_REPLICA_NODE_ID, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
        - { name: PG_REPLICA_READMIT, value: "on" }
        # The rest of the grace period is for a switchover and the shutdown checkpoint.
        - { name: PG_REPLICA_STOP_WAIT_SECONDS, value: {{ div (mul 2 .Values.terminationGracePeriodSeconds) 3 | quote }} }
        {{- if $repository }}
        {{- $words := list }}
        {{- range $repository }}
        {{- $words = include "pg-replica.shellWord" . | append $words }}
        {{- end }}
        - { name: PG_REPLICA_REPOSITORY, value: {{ include "pg-replica.literal" (join " " $words) }} }
        {{- end }}
        {{- with .Values.extraEnv }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      ports:
        - { name: postgresql, containerPort: 5432 }
        - { name: raft, containerPort: 7400 }
        - { name: http, containerPort: 8008 }
      # A liveness probe would interrupt clones and crash recovery. The container itself restarts a failed server or agent.
      readinessProbe:
        httpGet: { path: /readiness, port: http }
        periodSeconds: 2
        timeoutSeconds: 2
        # Five failures span 8 s, so a short outage does not leave the read Service without pods.
        failureThreshold: 5
      lifecycle:
        preStop:
          exec: { command: [bash, /chart/stop.sh] }
      resources: {{- toYaml .Values.resources | nindent 8 }}
      volumeMounts:
        - { name: data, mountPath: /var/lib/postgresql/data }
        - { name: run, mountPath: /var/run/postgresql }
        - { name: tmp, mountPath: /tmp }
        - { name: tmp, mountPath: /var/tmp }
        - { name: shm, mountPath: /dev/shm }
        - { name: chart, mountPath: /chart }
        - { name: secrets, mountPath: /secrets }
        - { name: init-scripts, mountPath: /docker-entrypoint-initdb.d }
        {{- if .Values.backup.existingClaim }}
        - { name: backups, mountPath: /var/lib/pgbackrest }
        {{- end }}
        {{- with .Values.extraVolumeMounts }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    {{- if $repository }}
    - name: backup-setup
      {{- include "pg-replica.container" . | nindent 6 }}
      command: [tini, -g, --, bash, /chart/backup-setup.sh]
      args:
        {{- range $repository }}
        - {{ include "pg-replica.literal" . }}
        {{- end }}
        {{- if .Values.backup.noEncryption }}
        - --no-encryption
        {{- end }}
      env:
        - { name: PG_REPLICA_NODE_ID, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
      resources: {{- toYaml .Values.backup.resources | nindent 8 }}
      volumeMounts:
        - { name: run, mountPath: /var/run/postgresql }
        - { name: chart, mountPath: /chart }
        - { name: secrets, mountPath: /secrets }
    {{- end }}
  volumes:
    - { name: run, emptyDir: { medium: Memory } }
    - { name: tmp, emptyDir: {} }
    - { name: shm, emptyDir: { medium: Memory } }
    - { name: chart, configMap: { name: {{ $name }} } }
    - name: secrets
      projected:
        defaultMode: 288 # 0440
        sources:
          - {{ include "pg-replica.secretFile" (list (include "pg-replica.appSecret" .) "password") }}
          - {{ include "pg-replica.secretFile" (list (include "pg-replica.clusterSecret" .) "superuser-password") }}
          - {{ include "pg-replica.secretFile" (list (include "pg-replica.clusterSecret" .) "join-secret") }}
          {{- with .Values.backup.optionsSecret }}
          - {{ include "pg-replica.secretFile" (list . "options" "backup-options") }}
          {{- end }}
          {{- with .Values.backup.passphraseSecret }}
          - {{ include "pg-replica.secretFile" (list . "passphrase" "backup-passphrase") }}
          {{- end }}
    - name: init-scripts
      projected:
        sources:
          - configMap: { name: {{ $name }}, items: [{ key: application.sql, path: 000000-application.sql }] }
          {{- with .Values.initScriptsConfigMap }}
          - configMap: { name: {{ quote . }} }
          {{- end }}
    {{- with .Values.backup.existingClaim }}
    - { name: backups, persistentVolumeClaim: { claimName: {{ quote . }} } }
    {{- end }}
    {{- with .Values.extraVolumes }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}
