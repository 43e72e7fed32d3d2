# See docs/kubernetes.md.

image:
  # Build it from the Dockerfile, and push it to a registry of yours.
  repository: neokv
  # Empty: the chart's appVersion.
  tag: ""
  # Always, IfNotPresent or Never. Empty: the default of Kubernetes.
  pullPolicy: ""
  pullSecrets: []

# Required: a Secret with the keys `cluster-secret` (for the internal ports) and `password` (for
# Redis clients).
authSecret: ""

# Mutual TLS on the internal ports.
tls:
  # A Secret with ca.crt, tls.crt and tls.key. The certificate must be valid for both server and
  # client authentication. Empty disables TLS.
  secret: ""
  # The DNS name in that certificate.
  name: neokv

# A Secret with tls.crt and tls.key. If set, the client port accepts only TLS.
clientTlsSecret: ""

# Replicas of each Region. Used only when the cluster is bootstrapped.
replicas: 3

# The number of stores in each zone, such as {eu-1a: 2, eu-1b: 2, eu-1c: 2}. It takes the place of
# store.count. Choose between the two before you install.
zones: {}
# The node label that names a zone.
zoneLabel: topology.kubernetes.io/zone

# Keeps any two stores, and any two meta servers, on different nodes. Turn it off only for trials.
onePerNode: true

clusterDomain: cluster.local

# For all pods. The values of the same name in meta, store and backup take precedence.
podLabels: {}
priorityClassName: ""

# The service account of all pods. NeoKV does not use the Kubernetes API.
serviceAccount:
  create: false
  # Empty: the release's name if it is created, and otherwise the namespace's default account.
  name: ""
  annotations: {}

meta:
  storage: 2Gi
  # Empty: the default class.
  storageClass: ""
  resources:
    requests: {cpu: 100m, memory: 512Mi}
    limits: {memory: 512Mi}
  extraArgs: []
  extraEnv: []
  extraEnvFrom: []
  podAnnotations: {}
  podLabels: {}
  priorityClassName: ""
  nodeSelector: {}
  tolerations: []

store:
  count: 3
  storage: 50Gi
  storageClass: ""
  # A store sizes its caches to 50% of the memory limit.
  resources:
    requests: {cpu: "1", memory: 4Gi}
    limits: {memory: 4Gi}
  # Such as [--proxy, --cluster-mode=no].
  extraArgs: []
  extraEnv: []
  extraEnvFrom: []
  podAnnotations: {}
  podLabels: {}
  priorityClassName: ""
  nodeSelector: {}
  tolerations: []

# A CronJob, if either s3 or claim is set.
backup:
  # s3://BUCKET/PREFIX
  s3: ""
  # An existing PersistentVolumeClaim. The backups go into its directory `backups`.
  claim: ""
  schedule: "0 2 * * *"
  # A job is stopped after this time, retries included.
  deadlineSeconds: 82800
  # Turn it off if the credentials may not delete.
  prune: true
  # Pruning keeps this many backups, and all of this many days.
  keep: 7
  keepDays: 7
  # Adds a Deployment that archives every change there, for a restore to any time. It needs the
  # journal, such as store.extraArgs: [--journal-retention=1d]. It shares the job's settings below,
  # except extraArgs. A claim must be ReadWriteMany, unless nodeSelector names one node.
  follow: false
  # Options for it, such as [--cut-interval=10m].
  followArgs: []
  # An existing account in place of serviceAccount, so that only this job can reach the bucket.
  serviceAccountName: ""
  resources:
    requests: {cpu: 100m, memory: 256Mi}
  # Options for creating the backup, such as [--rate-limit=20mb].
  extraArgs: []
  # As a container's env, such as [{name: AWS_REGION, value: eu-west-1}].
  extraEnv: []
  # As its envFrom, such as [{secretRef: {name: neokv-s3}}].
  extraEnvFrom: []
  podAnnotations: {}
  podLabels: {}
  priorityClassName: ""
  nodeSelector: {}
  tolerations: []
