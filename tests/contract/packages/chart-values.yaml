# Every value of the charts up to release 0.7.0, with its default.
nameOverride: ""
fullnameOverride: ""
image:
  repository: ""
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []
# It began with `fit_limits = true`, which is now the default of the node.
config: |
  [[limit]]
  name = "per-key"
  rate = "100/min"
cluster:
  expect: null
  # It was `5m`, which opened a limit with `when_isolated = "deny"` in a long cut.
  forgetIsolatedAfter: null
  waitForLatePeers: false
  tlsSecret: ""
  tlsSecretType: Opaque
  secret:
    name: ""
    key: secret.pem
  domain: cluster.local
listeners:
  tcp: false
  udp: false
  redis: false
  envoy: false
  spoe: false
  metrics: false
ipFamily: IPv4
memory:
  max: 256MiB
  whenFull: overflow
storage:
  hostPath: ""
  chownImage: ""
exact:
  voters: 0
  storageSize: ""
  storageClass: ""
  updateStrategy: RollingUpdate
openshift: auto
resources:
  requests:
    cpu: 100m
    memory: 384Mi
  limits:
    memory: 384Mi
log: info
tolerations: []
nodeSelector: {}
affinity: {}
priorityClassName: ""
podAnnotations: {}
podLabels: {}
priority: 0
files: {}
tier:
  members: 0
  topologySpreadConstraints: []
tls:
  secret: ""
  keepPlain: false
  clientCa:
    name: ""
    key: ca.crt
callers: {}
access:
  anonymous: null
  openUdp: false
admin:
  token:
    name: ""
    key: token
networkPolicy:
  enabled: false
  clients: []
  monitors: []
podMonitor:
  enabled: false
  labels: {}
  caller: ""
  endpoint: {}
