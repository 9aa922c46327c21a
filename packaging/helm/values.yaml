# docs/run/kubernetes.md explains how to use the chart. values.schema.json refuses keys that are not listed here.

image:
  repository: localhost/quorate
  # Default: the release of this chart. TAG@sha256:DIGEST pins an image.
  tag: ""
  # Names of Secrets for the registry.
  pullSecrets: []
  # Always, IfNotPresent or Never. Default: that of Kubernetes.
  pullPolicy: ""

# 3 or 5. Open the new seats before you raise it, and remove their nodes before you lower it.
replicas: 3
# Sets cluster.seats-only, so that a repair or a restore opens the other seats. An image before 0.1.4 refuses this.
seatsOnly: false
# Stops the nodes and the backup, for a repair or a restore. The claims stay.
stopped: false
# With `stopped`, the node in this seat runs all the same, so that you can check it after a repair.
exceptSeat: 0
# Text of quorate.toml. The chart sets the seat, the directories, the addresses and [cluster] with variables, which
# override this text.
config: ""
# "[::]" for pods with IPv6 addresses.
listenAddress: 0.0.0.0

# The claim of each node. Kubernetes allows a change only in a new StatefulSet: see "Enlarge the volumes".
storage:
  size: 10Gi
  # Default: that of the Kubernetes cluster.
  className: ""
  # Selects a set of claims. A restore takes the next number, and so leaves the old claims alone.
  generation: 1
  labels: {}
  annotations: {}
# A node sizes its caches by the limit.
resources:
  requests: {cpu: 500m, memory: 2Gi}
  limits: {memory: 2Gi}

# With false, nodes may share a host, whose loss can then stop the cluster.
onePerHost: true
# For the nodes. A constraint without `labelSelector` gets theirs. Default: spread over the zones, if possible.
topologySpreadConstraints: []
# With false, Kubernetes may evict several nodes at once.
disruptionBudget: true
# Times and thresholds of the nodes' probes, such as {failureThreshold: 12}.
probes:
  liveness: {}
  readiness: {}
# The service RELEASE-http. It also takes these fields of a Service: type, loadBalancerClass, loadBalancerSourceRanges,
# externalTrafficPolicy, trafficDistribution, ipFamilyPolicy and ipFamilies.
service:
  annotations: {}
  # For the service that gives each node its name.
  headlessAnnotations: {}

# For all objects and pods of the release, except the claims.
commonLabels: {}
commonAnnotations: {}
# Further objects of the release, such as a ServiceAccount or a route.
extraObjects: []

# These apply to all pods of the release.
nodeSelector: {}
# The chart adds its own rules, such as that of onePerHost.
affinity: {}
tolerations: []
podLabels: {}
podAnnotations: {}
priorityClassName: ""
# An existing service account. The pods need no rights.
serviceAccount: ""
# With true, the pods name no user and no group, because the platform assigns them, as OpenShift does.
userFromPlatform: false
# Each field replaces that of the chart, for the pod and for its container.
podSecurityContext: {}
securityContext: {}
# Lists in the form that a pod has. An init container with `restartPolicy: Always` is a sidecar.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
initContainers: []
# The emptyDir at /tmp, such as {sizeLimit: 50Gi}. A verification or a restore needs three times the size of the data there.
tmp: {}
# Any field of a pod that has no value here, such as runtimeClassName, schedulerName, dnsConfig or hostAliases.
podSpec: {}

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
  # Runs `quorate backup verify`, and reports the result to the nodes.
  verify:
    enabled: true
    # Default: "0 3 * * *", in the time zone of the Kubernetes cluster.
    schedule: ""
    timeZone: ""
    # Default: [--all, --max-age, 1h], and --no-replay if backup.args has --encrypt-to and there is no keySecret.
    args: []
    # Secret whose entry `key` is the private key of an encrypted archive.
    keySecret: ""
    # Default: those of a node.
    resources: {}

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
  # For a service with partitions: a Secret with the key services.toml. Add --service to args.
  # A pod that calls the partitions over HTTP needs the ca.crt of each release.
  services: ""
  # Secrets with the directories that this file names. The Secret NAME becomes /etc/quorate/identities/NAME.
  identities: []
  envSecret: ""
  resources:
    requests: {cpu: 100m, memory: 128Mi}

# Runs `quorate mirror`, which keeps a copy of the data in PostgreSQL.
mirror:
  enabled: false
  # Secret whose keys become variables. It needs QUORATE_DATABASE, the URL of the database.
  envSecret: ""
  schema: quorate
  # Further options, such as [--collections, orders].
  args: []
  # Secret with the directory of an operator with --backup. Default: RELEASE-mirror.
  identity: ""
  # An existing claim, with room for all data. Without one, each new pod loads all rows again.
  claim: ""
  # For a service with partitions, as for the worker. Add --service to args.
  services: ""
  identities: []
  resources:
    requests: {cpu: 250m, memory: 256Mi}

# Runs `quorate relay`, which carries messages between services.
relay:
  enabled: false
  replicas: 1
  # Secret with the key services.toml. Default: RELEASE-relay.
  secret: ""
  # Secrets with the directories of clients. The Secret NAME becomes /etc/quorate/identities/NAME.
  # A Secret has no subdirectories. So after `quorate --service bank access add relay --out relay/bank`, create one
  # Secret from relay/bank, and one from each relay/bank/partition-N. In services.toml, give each partition the path
  # of its Secret as `identity`. If networkPolicy.clients lists pods, each release must include the relay there.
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
  # With 0, the Job mounts no claim of a node.
  seat: 1
  # With false, the Job does not get the archive. No host can mount the volumes of two zones.
  archive: true
  # Such as [repair, compact, --data-dir, /var/lib/quorate/data].
  args: []
  # Also creates the claim, for a restore.
  newClaim: false
  # Secret that becomes /etc/quorate/repair, such as one with the private key of an archive.
  secret: ""
