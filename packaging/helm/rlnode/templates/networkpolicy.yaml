{{- if (.Values.networkPolicy).enabled -}}
{{- $ports := include "rlnode.ports" . | fromYamlArray -}}
# Every node, voter or not, accepts its peers and the monitors.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "rlnode.fullname" . }}-peers
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "rlnode.labels" . | nindent 4 }}
spec:
  podSelector:
    {{- include "rlnode.clusterSelector" . | nindent 4 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            {{- include "rlnode.clusterSelector" . | nindent 12 }}
      ports:
        - { port: 7401, protocol: UDP }
    {{- with .Values.networkPolicy.monitors }}
    - from:
        {{- toYaml . | nindent 8 }}
      ports:
        {{- range $ports }}
        {{- if eq .listener (empty $.Values.listeners.metrics | ternary "http" "metrics") }}
        - { port: {{ .port }}, protocol: {{ .protocol }} }
        {{- end }}
        {{- end }}
    {{- end }}
---
# The clients reach no voter.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "rlnode.fullname" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "rlnode.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "rlnode.selectorLabels" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        {{- toYaml .Values.networkPolicy.clients | nindent 8 }}
      ports:
        {{- range $ports }}
        - { port: {{ .port }}, protocol: {{ .protocol }} }
        {{- end }}
{{- end }}
