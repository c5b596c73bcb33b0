# For the condition of a parent chart, which then leaves this chart out. The chart itself ignores it.
enabled: true

# From deploy/Dockerfile or a release; it has git and ssh.
# In production, use the tag with the version, so that a rollback gets the earlier image.
image: modmirror:latest
imagePullPolicy: IfNotPresent
imagePullSecrets: []

# 1, 3 or 5. Every pod is a voter, and stores all modules unless bucket.cacheSize is set. Change it with "helm upgrade" only.
# After "kubectl scale", Helm 4 needs --force-conflicts to change it.
replicas: 1

# The volume of each pod: block storage with ext4 or xfs, not NFS.
# To change these after the install, see docs/kubernetes.md#grow-the-volumes.
storage:
  size: 100Gi
  className: ""

# The configuration file, see docs/reference.md#settings. A change restarts the pods one at a time.
config:
  max-connections-per-client: 4096 # behind a gateway, all clients have the same address
  # To export traces from nodes or edges, see docs/monitoring.md#tracing-and-telemetry:
  # otlp-endpoint: http://collector.observability.svc:4318
  # otlp-header-file: /secrets/otlp-headers # a key of secrets.files

# Lets "helm upgrade" go on although the new pods or the backups may fail, see docs/kubernetes.md#upgrade.
skipUpgradeChecks: false

# Environment variables, such as HTTPS_PROXY, in the format of a container's env.
env: []

# Names of existing Secrets.
secrets:
  # Has the key cluster-token. If empty, the chart generates a token. Required with "helm template" and Argo CD,
  # which would generate another token each time.
  clusterToken: ""
  # Of type kubernetes.io/tls: the client port speaks HTTPS. A gateway in front then needs a BackendTLSPolicy.
  tls: ""
  # Mounted at /secrets, for tokens and keys that config refers to.
  # It is read-only, so create a key for own-sumdb-key-file with --cluster: see docs/kubernetes.md.
  files: ""

# A bucket for a continuous backup, see docs/storage.md#add-a-bucket. Further bucket settings go into config.
bucket:
  # s3://NAME/PREFIX, gs://BUCKET/PREFIX or azblob://ACCOUNT/CONTAINER/PREFIX. If empty, there is no bucket.
  url: ""
  region: ""
  # The URL of a server other than the cloud's own.
  endpoint: ""
  # An existing Secret with the keys AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, key.json (Google), or
  # AZURE_STORAGE_KEY (an account key or a SAS). New keys need no restart. Leave it empty with a workload identity.
  credentialsSecret: ""
  # The size of each pod's zip cache, such as 50GB. Keep it well below storage.size. If empty, each pod keeps all zips.
  cacheSize: ""
  # If true, the private checksum database survives a restore, because its records go to the bucket first.
  ownSumDB: false
  # Restore the latest state into the empty volume of a single pod. backup.restoreArgs applies, as in [--at=2h ago].
  restore: false

# The service account of the nodes. The chart creates one with the name of the StatefulSet if bucket.url or
# annotations is set.
serviceAccount:
  # The name of an existing account to use instead.
  name: ""
  # For IRSA: {eks.amazonaws.com/role-arn: "arn:aws:iam::111122223333:role/modmirror"}
  # For AKS: {azure.workload.identity/client-id: ID}, and podLabels: {azure.workload.identity/use: "true"}
  annotations: {}

# Edges of a mirror that runs elsewhere, see docs/kubernetes.md. They need no persistent volume.
edge:
  # The URL of the primary mirror. If set, the release has edges and no cluster.
  centre: ""
  # An existing Secret. Its key edge-token has the output of "modmirror token add NAME --edge" on the primary mirror.
  tokenSecret: ""
  replicas: 2
  # The size of each pod's zip cache, in whole GB. A pod requests 1.25 times this, plus 2Gi, as ephemeral storage.
  cacheSize: 20GB

# How long a stopping pod still accepts requests, until Services and load balancers have dropped it. A cloud load balancer
# that sends to pod addresses can need 30 to 120. If null, it is 10, or 1 for a single node. The grace period follows it.
drainDelaySeconds: null
# How long a stopping pod then lets downloads finish. With one replica, new requests fail during this time.
drainTimeoutSeconds: 300

resources:
  requests: {cpu: 500m, memory: 512Mi}
  limits: {memory: 1Gi}

spread:
  # Each pod needs its own worker node. Set to false to try three pods on kind or minikube.
  requireNodes: true
  # Pods stay pending unless they can be spread evenly over the zones. If false, spreading is only preferred.
  requireZones: false
nodeSelector: {}
tolerations: []
priorityClassName: ""
podAnnotations: {}
# These three apply to all pods, also those of jobs. Volumes and mounts have the format of a pod, as for a CA bundle.
podLabels: {}
extraVolumes: []
extraVolumeMounts: []
# Containers that start before each node, and run beside it, such as one that renews a token in one of extraVolumes.
# They need Kubernetes 1.29. See docs/kubernetes.md#renew-a-token.
extraContainers: []
# On OpenShift, set runAsUser, runAsGroup and fsGroup to null. It adds its own user to the container.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532 # ssh needs a user that the image knows
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}

service:
  type: ClusterIP
  port: 3000
  # Prefetch works best if the requests of a client reach one pod. Some cloud load balancers need None.
  sessionAffinity: ClientIP
  annotations: {}

# An HTTPRoute of the Gateway API is created if parentRefs is set, for example to [{name: public, namespace: gateways}].
# On GKE, it comes with a HealthCheckPolicy.
route:
  parentRefs: []
  hostnames: []
  # A new version is fetched and verified before its first byte is sent. Set to "" for a gateway that rejects
  # timeouts in a route, such as that of GKE, and set the timeout in the gateway's own policy.
  timeout: 15m

# An Ingress is created if hosts is set, for example to [goproxy.example.com].
ingress:
  hosts: []
  # If empty, the cluster's default class is used.
  className: ""
  # An existing Secret of type kubernetes.io/tls, with which the controller terminates TLS.
  tlsSecret: ""
  # These override the chart's annotations, which make nginx accept bodies of 512 MiB and wait 15 minutes for a response.
  annotations: {}

# Only pods of this release may reach the internal port.
networkPolicy:
  enabled: true
  # NetworkPolicy peers that may reach the client port; include Prometheus and the gateway. If empty, all may.
  clients: []

monitoring:
  # A PodMonitor and a PrometheusRule, for the Prometheus Operator. Alerts for backups and drills need kube-state-metrics.
  enabled: false
  # The labels by which your Prometheus selects them, such as {release: kube-prometheus-stack}.
  labels: {}
  # Releases that share a Prometheus need different job names.
  job: modmirror
  # The URL of your copy of the repository, put before the runbook path of each alert.
  runbookURL: ""
  # Used with secrets.tls. Pods are scraped by IP address, so set serverName.
  tlsConfig: {}
  # A ConfigMap for the dashboard sidecar of Grafana.
  dashboard: false

backup:
  # An existing PersistentVolumeClaim. If set, a CronJob writes backups to it.
  claim: ""
  # After a restore or a recovery, this must be a new directory.
  directory: modmirror
  schedule: "0 3 * * *"
  keep: 14
  # More flags for the backup and restore commands, see docs/backup-and-recovery.md.
  args: []
  restoreArgs: []
  # Restore the newest backup into the empty volume of a single pod. No backups are made while this is set.
  restore: false

# A CronJob tests the backups in backup.claim and bucket.url, by restoring them into a temporary volume.
drill:
  # If empty, there is no drill.
  schedule: "0 5 * * 0"
  # The size of that volume, which must hold all of the backup in backup.claim. If empty, it is storage.size.
  size: ""
  # An existing Secret whose key "identity" has the private key of an encrypted backup. Only the drill mounts it.
  # Without it, the drill skips an encrypted backup.
  identitySecret: ""
  # Additional flags for modmirror restore --check.
  args: []

# For fsck, cluster recover, cluster reset and restore, see docs/kubernetes.md#run-a-command-on-a-stopped-node.
maintenance:
  # Pods that do not start their node, such as [modmirror-1]. A change applies to a pod when you delete that pod.
  pods: []
  # One of these pods. An extra pod, named POD-restore, mounts both that pod's volume and backup.claim.
  restoreTo: ""
