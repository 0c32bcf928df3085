{{- define "rlnode.metricsEndpoint" -}}
path: /metrics
{{- with (.Values.tls).secret }}
port: https{{ include "rlnode.monitorPortSuffix" $ }}
scheme: https
tlsConfig:
  serverName: {{ printf "%s.%s" (include "rlnode.fullname" $) $.Release.Namespace | quote }}
  ca:
    secret: { name: {{ quote . }}, key: ca.crt }
{{- else }}
port: http{{ include "rlnode.monitorPortSuffix" $ }}
{{- end }}
{{- with (get (include "rlnode.callers" . | fromYaml) (.Values.podMonitor.caller | default "") | default dict).token }}
authorization:
  credentials: { name: {{ quote .name }}, key: {{ .key | default "token" | quote }} }
{{- end }}
# The alerts compare the nodes of one job, whose name must start with `rlnode`.
relabelings:
  - { action: replace, targetLabel: job, replacement: rlnode/{{ .Release.Namespace }}/{{ include "rlnode.fullname" . }} }
{{- end }}

{{- if (.Values.podMonitor).enabled -}}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "rlnode.fullname" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "rlnode.overlay" (list (include "rlnode.labels" . | fromYaml) .Values.podMonitor.labels) | nindent 4 }}
spec:
  selector:
    {{- include "rlnode.clusterSelector" . | nindent 4 }}
  podMetricsEndpoints:
    - {{ include "rlnode.overlay" (list (include "rlnode.metricsEndpoint" . | fromYaml) .Values.podMonitor.endpoint) | indent 6 | trim }}
{{- end }}
