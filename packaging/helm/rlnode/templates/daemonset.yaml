{{- if not (.Values.tier).members -}}
{{- $storage := .Values.storage | default dict -}}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ include "rlnode.fullname" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "rlnode.labels" . | nindent 4 }}
  annotations:
    rlnode/former-configs: {{ include "rlnode.formerConfigs" (list . false) | quote }}
spec:
  selector:
    matchLabels:
      {{- include "rlnode.selectorLabels" . | nindent 6 }}
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      {{- if $storage.hostPath }}
      # The old node locks the host's folder, so it must leave before the new one starts.
      maxSurge: 0
      maxUnavailable: 1
      {{- else }}
      # A host's new node joins and loads the usage before its old node leaves.
      maxSurge: 1
      maxUnavailable: 0
      {{- end }}
  minReadySeconds: 10
  template:
    {{- include "rlnode.pod" (list . false) | nindent 4 }}
{{- end }}
