{{- if (.Values.exact).voters -}}
{{- $name := include "rlnode.voterName" . -}}
{{- $labels := include "rlnode.overlay" (list (include "rlnode.labels" . | fromYaml) (include "rlnode.voterSelectorLabels" . | fromYaml)) -}}
# The voters of the exact limits. They are members of the cluster with stable names and disks.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ quote $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- $labels | nindent 4 }}
spec:
  replicas: {{ .Values.exact.voters }}
  serviceName: {{ quote $name }}
  # A group starts only once all of its voters run.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels:
      {{- include "rlnode.voterSelectorLabels" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- $own := omit (.Values.podLabels | default dict) "app.kubernetes.io/name" }}
        {{- include "rlnode.overlay" (list (fromYaml $labels) $own) | nindent 8 }}
      annotations:
        {{- $checksum := dict "checksum/startup-config" (include "rlnode.startupConfig" . | sha256sum) }}
        {{- include "rlnode.overlay" (list $checksum .Values.podAnnotations) | nindent 8 }}
    spec:
      {{- include "rlnode.podSpec" (list . true) | nindent 6 }}
  volumeClaimTemplates:
    - metadata:
        name: storage
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.exact.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ quote .Values.exact.storageSize }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ quote $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- $labels | nindent 4 }}
data:
  {{- /* A voter's name is no address, so it cannot listen for UDP. */}}
  cluster.toml: |
    {{- .Values.config | trim | nindent 4 }}
    {{- "\n" }}
    {{- include "rlnode.startupConfig" . | replace "udp = \"{node}:7400\"" "udp = false" | nindent 4 }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ quote $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- $labels | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  ipFamilies: [{{ .Values.ipFamily }}]
  selector:
    {{- include "rlnode.voterSelectorLabels" . | nindent 4 }}
  ports:
    - { name: peers, port: 7401, targetPort: peers, protocol: UDP }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ quote $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- $labels | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "rlnode.voterSelectorLabels" . | nindent 6 }}
{{- end }}
