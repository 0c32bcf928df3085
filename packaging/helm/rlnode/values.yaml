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

# The limits, and any other part of cluster.toml except [listen], [memory], [cluster], [exact], [tls],
# [[caller]] and [access]. A change needs no restart.
config: |
  [[limit]]
  name = "per-key"
  rate = "100/min"

# Volumes with the files that `config` names, such as tables of customers. Each entry is a volume
# source of Kubernetes, and appears read-only as /etc/rlnode-files/NAME. `false` removes one.
#   tables: { configMap: { name: customers } }
files: {}

tier:
  # With 0, a DaemonSet runs a node on every host. With 2 to 50, a Deployment runs that many for the
  # clients of all hosts.
  members: 0
  # These replace the chart's rules, which spread the members over hosts and, if possible, zones.
  topologySpreadConstraints: []

cluster:
  # Required for the DaemonSet: the smallest number of its hosts. A tier's default is tier.members.
  # Nodes that start without a running cluster divide each limit by it until they have met.
  expect: null
  # If half of the hosts or more are gone for this long, the others take over their part of each
  # limit. With "never" or "" they wait for an operator, and a long partition can admit no second
  # limit. The default is 5m, or never if a limit has `when_isolated = "deny"`.
  forgetIsolatedAfter: null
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

# HTTP is always on, at port 7480, or 7443 with TLS.
listeners:
  # The binary protocol over TCP, at port 7402, or 7442 with TLS.
  tcp: false
  # The binary protocol over UDP, at port 7400. It needs IPv4, and names each node after its pod's address.
  udp: false
  # The Redis protocol, at port 6379, or 6380 with TLS.
  redis: false
  # Envoy's ext_proc and rate limit services, at port 8081, or 8443 with TLS.
  envoy: false
  # The agent for HAProxy's SPOE, at port 7482, or 7444 with TLS.
  spoe: false
  # Only the metrics and the probes, at port 7483, or 7445 with TLS. The kubelet, the PodMonitor and
  # networkPolicy.monitors then use it instead of HTTP.
  metrics: false

# TLS for clients. The nodes' links to each other always have it, through cluster.tlsSecret.
tls:
  # A secret with tls.crt and tls.key. It turns TLS on for every listener except UDP.
  secret: ""
  # With true, the ports without TLS stay open too, so that clients can move one by one.
  keepPlain: false
  # The secret and its entry with the authority of the callers' certificates.
  clientCa:
    name: ""
    key: ca.crt

# The callers by name. Each needs a token, a certificate or both. `false` removes one.
#   shop:
#     token: { name: shop-token, key: token }   # a secret and its entry, by default `token`
#     certificate: shop                         # a DNS or URI name in a client certificate
#     rights: [check]                           # the default; the others are refund and read
callers: {}

access:
  # The rights without a credential. The default is check and read without callers, and none with one.
  anonymous: null
  # UDP has no credentials. With true, listeners.udp may be on although `anonymous` lacks check.
  openUdp: false

admin:
  # The secret and its entry with the token for operator commands over the network.
  token:
    name: ""
    key: token

networkPolicy:
  # With true, the pods accept only each other and these two lists, which are written like the
  # `from` of a NetworkPolicy.
  enabled: false
  # Required: who reaches the listeners.
  clients: []
  # Who reaches the metrics, on the voters too.
  monitors: []

podMonitor:
  # It needs the Prometheus Operator.
  enabled: false
  # The labels by which your Prometheus selects its monitors.
  labels: {}
  # The entry of `callers` whose token Prometheus sends. It needs the right read.
  caller: ""
  # These add to the fields of the endpoint or replace them, such as `interval` and `tlsConfig`.
  endpoint: {}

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
  # With OnDelete, an upgrade replaces no voter, and you delete their pods in a safe order.
  updateStrategy: RollingUpdate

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

# Without a tier, every host with a client needs a node, so tolerate the taints that the clients tolerate.
tolerations: []
nodeSelector: {}
affinity: {}
# Give the nodes a higher priority than their clients. Either name a class, or set `priority` to a
# number, such as 1000000, for which the chart creates one.
priorityClassName: ""
priority: 0
podAnnotations: {}
podLabels: {}
