# Every value of the chart of release 0.3.0, with its default.
nameOverride: ""
fullnameOverride: ""
image:
  repository: ""
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []
config: |
  [[limit]]
  name = "per-key"
  rate = "100/min"
cluster:
  expect: null
  forgetIsolatedAfter: 5m
  waitForLatePeers: false
  tlsSecret: ""
  tlsSecretType: Opaque
  secret:
    name: ""
    key: secret.pem
  domain: cluster.local
listeners:
  udp: false
  redis: false
  envoy: false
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
