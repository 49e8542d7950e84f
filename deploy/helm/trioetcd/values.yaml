# `trioetcd manual kubernetes` explains how to use these values.

# No image is published.  Build deploy/Containerfile, and push it to your own registry.
image:
  repository: trioetcd
  tag: "" # By default, the chart's appVersion.
  pullPolicy: IfNotPresent
  pullSecrets: [] # The names of Secrets.

# The number of members.  You can raise it at any time.  To lower it, first remove the members from
# the cluster, and list their names in removedMembers.
replicaCount: 3
removedMembers: []

# The members' addresses contain these two values, so do not change them after the installation.
# The default name is that of the release, followed by "-trioetcd" unless it contains "etcd".
fullnameOverride: ""
clusterDomain: cluster.local

# A new cluster enables authentication before it serves clients.  These values never change the
# users of an existing cluster.  If that has no user root, the members refuse clients.
auth:
  enabled: true
  rootPassword: "" # By default, a password is generated.
  existingSecret: "" # A Secret with the password, instead of rootPassword.
  existingSecretKey: password
  alreadyEnabled: false # Confirms that you have run `auth enable` in a cluster that began open.

# Each certificate comes from an existing Secret with tls.crt, tls.key and ca.crt, or from an issuer
# of cert-manager, such as {name: my-ca, kind: ClusterIssuer}.  With neither, it is generated.
tls:
  peer:
    existingSecret: ""
    issuerRef: {}
    privateKey: {} # For cert-manager, such as {algorithm: RSA, size: 4096}.  By default, ECDSA P-256.
  client:
    # You have to set this value.  With false, passwords and keys cross the network in plain text.
    # Changing it in a running release cuts off the clients until they use the other scheme.
    # enabled: true
    existingSecret: ""
    issuerRef: {}
    privateKey: {}
    extraDnsNames: [] # Further names under which clients reach the cluster.
    requireCertificate: false # Clients must present a certificate from the CA in ca.crt.

# Each member's volume.  Kubernetes refuses to change these values after the installation.
persistence:
  size: 8Gi
  storageClass: "" # By default, the cluster's default class.

autoReclaim: true # Compact and defragment before old revisions fill the quota.
autoCompactionRetention: 24h # How long old revisions are kept; "0" sets no time limit.

# Continuous backup.  Set bucket or existingClaim to turn it on.
backup:
  bucket: "" # s3://BUCKET/PREFIX.  The image must be built with EXTRAS=s3.
  existingClaim: "" # A ReadWriteMany claim.  The archive is its folder "archive".
  credentialsSecret: "" # A Secret with variables such as AWS_ACCESS_KEY_ID and AWS_ENDPOINT_URL.
  keySecret: "" # A Secret whose entry "key" encrypts the archive.
  retention: 7d
  interval: 500ms

# While this is enabled, the release runs no members, but a Job that fills the first member's
# volume.  The Job uses backup.credentialsSecret and backup.keySecret.
restore:
  enabled: false
  bucket: "" # The source, as above.  By default, it is the destination of the backup.
  existingClaim: ""
  at: "" # A time, such as "2026-01-02T03:04:05Z".  By default, the latest state is restored.
  revision: 0 # A revision, instead of a time.
  history: "" # One of several timelines in the archive.
  snapshot: "" # The path of a snapshot file within the claim, instead of an archive.

# Only members may then reach the peer port.  The lists have the form of a NetworkPolicy's "from",
# except that an empty list admits no other pods.
networkPolicy:
  enabled: false
  clientsFrom:
    - podSelector: {} # All pods in the release's namespace.
  metricsFrom:
    - namespaceSelector: {} # All pods.

# Resources for the Prometheus Operator, with the labels by which your Prometheus selects them.
metrics:
  podMonitor:
    enabled: false
    interval: 30s
    labels: {}
  prometheusRule:
    enabled: false # The rules need the PodMonitor.
    labels: {}

# With RollingUpdate, an upgrade restarts the pods one at a time, and is paused if a pod is down.
# With OnDelete, a pod gets new values only when you delete it.
updateStrategy: RollingUpdate
# How long a rollout waits after each pod is ready.  It should exceed the time for which the
# cluster's DNS caches the address of a pod, which is 30 seconds with CoreDNS's usual settings.
minReadySeconds: 35

podDisruptionBudget:
  enabled: true

# With "required", a pod waits rather than share a node, so three members need three nodes.
spreadOverNodes: preferred
nodeAffinity: {}
nodeSelector: {}
tolerations: []
topologySpreadConstraints: []
priorityClassName: ""

resources:
  requests: {cpu: 500m, memory: 256Mi}

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
securityContext:
  readOnlyRootFilesystem: true
  allowPrivilegeEscalation: false
  capabilities: {drop: [ALL]}

service:
  type: ClusterIP
  annotations: {}

serviceAccountName: "" # An existing account, for example one that may write to the bucket.
podLabels: {}
podAnnotations: {}
extraArgs: [] # Flags of `trioetcd serve`, such as --quota-backend-bytes=4294967296.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
