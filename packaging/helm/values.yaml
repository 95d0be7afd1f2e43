# The number of database pods, from 3 to 7.
replicaCount: 3
# The numbers of pods that run no server from their next start on, for commands such as "pg_replica force-quorum".
idlePods: []
# Allows an update that replaces running pods while another is down. Set it only if that pod needs the update.
updateWhileDown: false

# Built from packaging/container/Dockerfile.
image:
  repository: pg_replica
  # The default is the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Replaces RELEASE-pg-replica in all names, including those of the volumes. It cannot be changed later.
fullnameOverride: ""
clusterDomain: cluster.local

# The role and the database are created once, with the cluster. The passwords follow their Secrets.
auth:
  username: app
  database: app
  # A Secret with the application's "password". By default, one is generated that also has the URIs.
  existingSecret: ""
  # A Secret with "superuser-password" and "join-secret" (at least 16 random bytes). By default, one is generated.
  existingClusterSecret: ""

# A ConfigMap of .sql and .sh files, which run once in the new database, as the superuser.
initScriptsConfigMap: ""

# Server parameters, such as "work_mem: 64MB" or "max_connections: 200". A change replaces the pods in turn.
parameters: {}

persistence:
  # Kubernetes does not let these two change. To grow the volumes, see docs/setup/kubernetes.md.
  size: 10Gi
  # Empty for the default class, or "-" for none.
  storageClass: ""
  # Volumes from another namespace or release wait until one of these names the namespace that they are now in.
  # Volumes with the same names in another Kubernetes cluster wait for the value that their pods log.
  # A copy becomes a cluster of its own. After a move it is the same cluster, so the original must never run again.
  copiedTo: ""
  movedTo: ""

# The server's memory settings follow the limit.
resources:
  requests: { cpu: 250m }
  limits: { memory: 1Gi }

# "required" never puts two database pods in one topology domain, so each needs a machine of its own.
# "preferred" is for trials on fewer machines. It can put all copies of the data on one.
podAntiAffinity: required
topologyKey: kubernetes.io/hostname
# Merged with the above.
affinity: {}
topologySpreadConstraints: []
podDisruptionBudget:
  enabled: true
# A pod that the majority needs waits for up to two thirds of this. The rest covers the shutdown checkpoint.
terminationGracePeriodSeconds: 1800
# See docs/reference/containers.md.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

# The database pods' account. It may only read the size of their StatefulSet, and publish the cluster's CA in one ConfigMap.
serviceAccount:
  annotations: {}

# These apply to all pods.
podLabels: {}
podAnnotations: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""
# Set the three IDs to null if the platform assigns them.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 999
  runAsGroup: 999
  fsGroup: 999
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }

# The primary (5000), pooled (6432) and read (5001) addresses. The first and last serve every role, through HAProxy.
proxyService:
  enabled: true
  type: ClusterIP
  # ClientIP keeps a client on one pod, which its cancel requests need. That is the default, except for a LoadBalancer.
  sessionAffinity: ""
  annotations: {}
  # Networks whose clients are admitted as if they had a proxy pod's address, whatever the access rules say of their own.
  admit: []
# Only the pooled address, on port 5432.
service:
  type: ClusterIP
  sessionAffinity: ""
  annotations: {}
# Any ready node, without a proxy.
readService:
  type: ClusterIP
  sessionAffinity: ""
  annotations: {}

pooler:
  replicaCount: 2
  poolMode: transaction
  # Existing roles that may log in besides auth.username.
  extraUsers: []
  # PgBouncer's settings, such as "default_pool_size: 40".
  parameters: {}
  # A Secret of type kubernetes.io/tls for the pooled address. By default, one is generated, unless auth.existingSecret is set.
  # For the chart's URIs, the certificate must name the Services, and the Secret must have the CA in "ca.crt".
  tlsSecret: ""
  resources:
    requests: { cpu: 100m, memory: 128Mi }

# Set either repository or existingClaim. Run "pg_replica backup disable" before you unset it.
backup:
  # Such as s3://backups/orders or azure://backups/orders. For sftp://, mount the key and known_hosts with extraVolumeMounts.
  repository: ""
  # A ReadWriteMany claim.
  existingClaim: ""
  # More options of "pg_replica backup setup", such as --region=eu-west-1.
  extraArgs: []
  # A Secret whose key "options" has pgBackRest options, such as the S3 keys.
  optionsSecret: ""
  # A Secret whose key "passphrase" encrypts the repository.
  passphraseSecret: ""
  # Declines encryption. A new repository in S3, Azure or SFTP needs either this or a passphrase.
  noEncryption: false
  # If all volumes are empty, rebuild the cluster from the repository.
  # Without this, empty volumes wait if the repository has backups.
  restore: false
  # A restore waits for this promise that the original never runs again, because it continues the original's backups.
  # Give the name of the Kubernetes cluster that the first pod logs, so that a copy of these values restores nothing elsewhere.
  replaceOriginal: ""
  # Any other target is used only once.
  restoreTo: latest
  # For the container that applies these settings.
  resources:
    requests: { cpu: 5m, memory: 16Mi }

# Needs the Prometheus Operator.
podMonitor:
  enabled: false
  interval: 15s
  labels: {}
