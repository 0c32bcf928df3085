{{- if (.Values.exact).voters -}}
{{- $name := include "rlnode.voterName" . -}}
{{- $labels := include "rlnode.voterLabels" . -}}
{{- $pod := include "rlnode.pod" (list . true) -}}
# The voters of the exact limits. They are members of the cluster with stable names and disks.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ quote $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- $labels | nindent 4 }}
  annotations:
    checksum/pod: {{ sha256sum $pod | quote }}
    rlnode/former-configs: {{ include "rlnode.formerConfigs" (list . true) | quote }}
spec:
  replicas: {{ .Values.exact.voters }}
  serviceName: {{ quote $name }}
  # A group starts only once all of its voters run.
  podManagementPolicy: Parallel
  {{- if eq (toString .Values.exact.updateStrategy) "OnDelete" }}
  updateStrategy: { type: OnDelete }
  {{- end }}
  minReadySeconds: 10
  selector:
    matchLabels:
      {{- include "rlnode.voterSelectorLabels" . | nindent 6 }}
  template:
    {{- $pod | nindent 4 }}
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
