# docs/kubernetes.md explains the chart.

image:
  # Required: the repository to which you pushed the image.
  repository: ""
  # The default is the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The limits, and any other part of cluster.toml except [listen], [memory] and [cluster].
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
  # The secret with ca.pem, fleet.pem and fleet.key. The default is the release's full name + "-tls".
  tlsSecret: ""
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
  # The cap of the bucket tables. Keep the memory limit at least 64 MiB above it, plus the
  # connections' memory (docs/running.md).
  max: 256MiB
  # The treatment of a new key at the cap: overflow, allow or deny.
  whenFull: overflow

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
