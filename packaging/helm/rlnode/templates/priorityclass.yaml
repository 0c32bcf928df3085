{{- if .Values.priority -}}
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata:
  name: {{ include "rlnode.priorityClassName" . | quote }}
  labels:
    {{- include "rlnode.labels" . | nindent 4 }}
value: {{ int .Values.priority }}
description: The nodes of a rate limiter, which its clients need.
{{- end }}
