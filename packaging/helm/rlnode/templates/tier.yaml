{{- if (.Values.tier).members -}}
{{- $selector := include "rlnode.selectorLabels" . -}}
# A few members that answer the clients of all hosts.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "rlnode.fullname" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "rlnode.labels" . | nindent 4 }}
  annotations:
    rlnode/former-configs: {{ include "rlnode.formerConfigs" (list . false) | quote }}
spec:
  replicas: {{ .Values.tier.members }}
  selector:
    matchLabels:
      {{- $selector | nindent 6 }}
  strategy:
    type: RollingUpdate
    rollingUpdate:
      {{- if (.Values.storage).hostPath }}
      # An old member must leave its host's folder to the new one.
      maxSurge: 0
      maxUnavailable: 1
      {{- else }}
      # A new member joins and loads the usage before an old one leaves.
      maxSurge: 1
      maxUnavailable: 0
      {{- end }}
  # The cluster's DNS caches for 30 seconds. Clients must know a new member before the next one leaves.
  minReadySeconds: 30
  template:
    {{- include "rlnode.pod" (list . false) | nindent 4 }}
      topologySpreadConstraints:
        {{- with .Values.tier.topologySpreadConstraints }}
        {{- toYaml . | nindent 8 }}
        {{- else }}
        {{- range $key, $action := dict "kubernetes.io/hostname" "DoNotSchedule" "topology.kubernetes.io/zone" "ScheduleAnyway" }}
        - topologyKey: {{ $key }}
          whenUnsatisfiable: {{ $action }}
          maxSkew: 1
          # Neither a drained host nor the old pods of a rollout count.
          nodeTaintsPolicy: Honor
          matchLabelKeys: [pod-template-hash]
          labelSelector:
            matchLabels:
              {{- $selector | nindent 14 }}
        {{- end }}
        {{- end }}
---
# This name has the address of each ready member, so that clients can spread and fail over by themselves.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "rlnode.tierName" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "rlnode.labels" . | nindent 4 }}
spec:
  clusterIP: None
  ipFamilies: [{{ .Values.ipFamily }}]
  selector:
    {{- $selector | nindent 4 }}
  ports:
    {{- include "rlnode.servicePorts" . | trim | nindent 4 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "rlnode.fullname" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "rlnode.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  # A member that is not ready serves nobody, so it need not block a drain.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- $selector | nindent 6 }}
{{- end }}
