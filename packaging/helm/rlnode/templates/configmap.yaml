apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "rlnode.fullname" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "rlnode.labels" . | nindent 4 }}
data:
  {{- /* `config` comes first, because it may have settings that must precede every table. */}}
  cluster.toml: |
    {{- .Values.config | trim | nindent 4 }}
    {{- "\n" }}
    {{- include "rlnode.startupConfig" . | nindent 4 }}
