{{- include "rlnode.validate" . -}}
{{- $storage := .Values.storage | default dict -}}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ include "rlnode.fullname" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "rlnode.labels" . | nindent 4 }}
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
    metadata:
      labels:
        {{- include "rlnode.overlay" (list (include "rlnode.labels" . | fromYaml) .Values.podLabels) | nindent 8 }}
      annotations:
        # The checksum leaves out `config`, so that a changed limit replaces no pod.
        {{- $checksum := dict "checksum/startup-config" (include "rlnode.startupConfig" . | sha256sum) }}
        {{- include "rlnode.overlay" (list $checksum .Values.podAnnotations) | nindent 8 }}
    spec:
      {{- include "rlnode.podSpec" (list . false) | nindent 6 }}
