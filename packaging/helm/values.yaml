# docs/run/kubernetes.md explains how to use the chart. values.schema.json refuses keys that are not listed here.

image:
  repository: localhost/quorate
  # Default: the release of this chart. TAG@sha256:DIGEST pins an image.
  tag: ""
  # Names of Secrets for the registry.
  pullSecrets: []

# 3 or 5. Open the new seats before you raise it, and remove their nodes before you lower it.
replicas: 3
# Stops the nodes and the backup, for a repair or a restore. The claims stay.
stopped: false
# Text of quorate.toml. The chart sets the seat, the directories, the addresses and [cluster] with variables, which
# override this text.
config: ""
# "[::]" for pods with IPv6 addresses.
listenAddress: 0.0.0.0

# The claim of each node. Kubernetes allows no change of this in an installed release.
storage:
  size: 10Gi
  # Default: that of the Kubernetes cluster.
  className: ""
# A node sizes its caches by the limit.
resources:
  requests: {cpu: 500m, memory: 2Gi}
  limits: {memory: 2Gi}

# With false, nodes may share a host, whose loss can then stop the cluster.
onePerHost: true
# These apply to all pods of the release.
nodeSelector: {}
tolerations: []
podAnnotations: {}
priorityClassName: ""

# Runs `quorate backup run`. Needs `archive` or `claim`.
backup:
  enabled: false
  # s3://BUCKET/PREFIX
  archive: ""
  # An existing claim, for an archive in a directory.
  claim: ""
  # Further options, such as [--keep, 7d].
  args: []
  # Secret with the directory of an operator with --backup. Default: RELEASE-backup.
  identity: ""
  # Secret whose keys become variables, such as AWS_ACCESS_KEY_ID.
  envSecret: ""
  # An existing service account, for a role that may use the bucket.
  serviceAccount: ""
  resources:
    requests: {cpu: 100m, memory: 256Mi}

# Runs a worker. It gets QUORATE_ENDPOINTS and QUORATE_IDENTITY for ZeroMQ. For HTTP, it gets QUORATE_URL,
# QUORATE_TOKEN, and the authority of the nodes in /etc/quorate/authority/ca.crt, which NODE_EXTRA_CA_CERTS names.
worker:
  enabled: false
  replicas: 1
  # Your own image, which must run as user 65532 with a read-only root. Default: the image of the nodes.
  image: ""
  # Such as [work, mails, --post, "http://mailer/jobs"].
  args: []
  # Secret with the directory of a client. Default: RELEASE-worker.
  identity: ""
  envSecret: ""
  resources:
    requests: {cpu: 100m, memory: 128Mi}

# Runs `quorate relay`, which carries messages between services.
relay:
  enabled: false
  replicas: 1
  # Secret with the key services.toml. Default: RELEASE-relay.
  secret: ""
  # Secrets with the directories of clients. The Secret NAME becomes /etc/quorate/identities/NAME.
  identities: []
  resources:
    requests: {cpu: 100m, memory: 128Mi}

# Limits who can connect to the nodes. Both lists have the form of `from` in a NetworkPolicy.
networkPolicy:
  enabled: false
  # For the ports of ZeroMQ, HTTP and the admin API. The pods of this release always may.
  clients:
    - podSelector: {}
  # For the port with the metrics.
  monitoring:
    - namespaceSelector: {}

# Objects for the Prometheus Operator.
monitoring:
  podMonitor: false
  # The rules cover all clusters, so one release of each Prometheus needs them.
  rules: false
  # The labels by which your Prometheus selects these objects.
  labels: {}

# A Job that runs `quorate` on the claim of a stopped node. Only for `helm template`.
repair:
  seat: 1
  # Such as [repair, compact, --data-dir, /var/lib/quorate/data].
  args: []
  # Also creates the claim, for a restore.
  newClaim: false
  # Secret that becomes /etc/quorate/repair, such as one with the private key of an archive.
  secret: ""
