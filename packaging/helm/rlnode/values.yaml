# docs/operate/kubernetes.md explains the chart.

# These replace the chart's name, and the whole name of the resources. Set them at the installation.
nameOverride: ""
fullnameOverride: ""

image:
  # Required: the repository to which you pushed the image.
  repository: ""
  # The default is the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The limits, and any other part of cluster.toml except [listen], [memory], [cluster] and [exact].
# A change needs no restart.
config: |
  [[limit]]
  name = "per-key"
  rate = "100/min"

cluster:
  # Required: the smallest number of hosts that run the DaemonSet. Nodes that start without a
  # running cluster divide each limit by it until they have met.
  expect: null
  # If half of the hosts or more are gone for this long, the others take over their part of each
  # limit. With "" they wait for an operator, and a long partition can admit no second limit.
  forgetIsolatedAfter: 5m
  # With false, checks skip a host that is late, and one that is cut off may add half a burst. With
  # true, the proven ceiling holds then too, but one slow host makes all others deny.
  waitForLatePeers: false
  # The secret with the certificate. The default is the release's full name + "-tls".
  tlsSecret: ""
  # Opaque has ca.pem, fleet.pem and fleet.key. kubernetes.io/tls, which cert-manager writes, has
  # ca.crt, tls.crt and tls.key, and needs `secret`.
  tlsSecretType: Opaque
  # The secret and its entry with the `RLNODE SECRET` block. Without a name, the block is in fleet.key.
  secret:
    name: ""
    key: secret.pem
  # The DNS domain of the Kubernetes cluster.
  domain: cluster.local

# HTTP is always on, at port 7480.
listeners:
  # The binary protocol, at port 7400. It needs IPv4, and names each node after its pod's address.
  udp: false
  # The Redis protocol, at port 6379.
  redis: false
  # Envoy's rate limit service, at port 8081.
  envoy: false

# IPv4 or IPv6.
ipFamily: IPv4

memory:
  # The cap of the bucket tables. The memory limit must be above it. Allow a quarter more, 64 MiB
  # for the process, and the connections' memory (docs/operate/running.md).
  max: 256MiB
  # The treatment of a new key at the cap: overflow, allow or deny.
  whenFull: overflow

storage:
  # A folder on every host that keeps long-term usage, such as /var/lib/rlnode-usage. Give each
  # release its own. An update then leaves each host without a node for some seconds.
  hostPath: ""
  # An image with `chown`. It runs as root, and gives the folder to the node's user. Without it, the
  # folder must exist and belong to the user 65532.
  chownImage: ""

# The voters of the limits with `exact = true`.
exact:
  # 0, 3 or 5. Each needs a host of its own.
  voters: 0
  # Required for voters: the size of each one's persistent volume. Allow four times memory.max.
  storageSize: ""
  # The default is the Kubernetes cluster's default class.
  storageClass: ""

# With true, OpenShift chooses the pod's user, as its profile restricted-v2 demands. With false, the
# user is 65532. `auto` looks for OpenShift's API.
openshift: auto

# A CPU limit would pause the node, and its peers would take that for a partition.
resources:
  requests:
    cpu: 100m
    memory: 384Mi
  limits:
    memory: 384Mi

# The log filter, such as `warn` or `info,rlnode=debug`.
log: info

# Every host with a client needs a node, so tolerate the taints that the clients tolerate.
tolerations: []
nodeSelector: {}
affinity: {}
priorityClassName: ""
podAnnotations: {}
podLabels: {}
