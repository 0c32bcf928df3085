{{/* The name leaves room for the suffix "-peers" within the 63 characters of a DNS label. */}}
{{- define "rlnode.fullname" -}}
{{- $name := contains .Chart.Name .Release.Name | ternary .Release.Name (printf "%s-%s" .Release.Name .Chart.Name) -}}
{{- $name | trunc 57 | trimSuffix "-" -}}
{{- end }}

{{- define "rlnode.selectorLabels" -}}
app.kubernetes.io/name: {{ .Chart.Name }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "rlnode.labels" -}}
{{ include "rlnode.selectorLabels" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | replace "+" "_" | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end }}

{{/* The tables of cluster.toml that a node reads only when it starts. */}}
{{- define "rlnode.startupConfig" -}}
{{- $any := eq .Values.ipFamily "IPv6" | ternary "[::]" "0.0.0.0" -}}
{{- if and .Values.listeners.udp (eq .Values.ipFamily "IPv6") }}
{{- fail "listeners.udp needs the ipFamily IPv4; use another listener" }}
{{- end -}}
[listen]
http = "{{ $any }}:7480"
{{- /* UDP cannot listen on a wildcard, so the node's name is then the pod's address. */}}
udp = {{ .Values.listeners.udp | ternary (quote "{node}:7400") "false" }}
{{- if .Values.listeners.redis }}
redis = "{{ $any }}:6379"
{{- end }}
{{- if .Values.listeners.envoy }}
envoy = "{{ $any }}:8081"
{{- end }}

[memory]
max = {{ quote .Values.memory.max }}
when_full = {{ quote .Values.memory.whenFull }}

[cluster]
name = "{{ include "rlnode.fullname" . }}"
listen = "{{ $any }}:7401"
peers = ["{{ include "rlnode.fullname" . }}-peers.{{ .Release.Namespace }}.svc.{{ .Values.cluster.domain }}.:7401"]
expect = {{ required "set cluster.expect to the smallest number of hosts that run the DaemonSet" .Values.cluster.expect }}
{{- with .Values.cluster.forgetIsolatedAfter }}
forget_isolated_after = {{ quote . }}
{{- end }}

[cluster.tls]
ca = "/etc/rlnode-tls/ca.pem"
cert = "/etc/rlnode-tls/fleet.pem"
key = "/etc/rlnode-tls/fleet.key"
{{- end }}
