{{/*
`helm upgrade --reuse-values` keeps the defaults of the installed chart. A value that a later chart
added may therefore be missing, so the templates read it as in `(.Values.storage).hostPath`.
*/}}

{{/* Makes a label's value valid, and leaves a valid one alone. */}}
{{- define "rlnode.labelValue" -}}
{{- regexReplaceAll "[^A-Za-z0-9._-]" . "_" | trunc 63 | trimAll "._-" -}}
{{- end }}

{{/*
The name of the resources. A release's name may have dots, and an alias capitals and underscores,
but a service's name may not. It leaves room for "-peers" within the 63 characters of a DNS label.
*/}}
{{- define "rlnode.fullname" -}}
{{- $chart := .Values.nameOverride | default .Chart.Name -}}
{{- $name := contains $chart .Release.Name | ternary .Release.Name (printf "%s-%s" .Release.Name $chart) -}}
{{- $name = .Values.fullnameOverride | default $name | lower -}}
{{- regexReplaceAll "[^a-z0-9-]" $name "-" | trunc 57 | trimAll "-" -}}
{{- end }}

{{/* Kubernetes refuses to change a DaemonSet's selector, so these must stay the same in every release. */}}
{{- define "rlnode.selectorLabels" -}}
app.kubernetes.io/name: {{ include "rlnode.labelValue" (.Values.nameOverride | default .Chart.Name) | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* A StatefulSet's name has 52 characters at most. */}}
{{- define "rlnode.voterName" -}}
{{- include "rlnode.fullname" . | trunc 46 | trimAll "-" }}-voter
{{- end }}

{{/* Neither the DaemonSet nor the clients' service selects a voter. */}}
{{- define "rlnode.voterSelectorLabels" -}}
app.kubernetes.io/name: {{ printf "%s-voter" (include "rlnode.labelValue" (.Values.nameOverride | default .Chart.Name) | trunc 57) | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "rlnode.labels" -}}
{{ include "rlnode.selectorLabels" . }}
app.kubernetes.io/version: {{ include "rlnode.labelValue" .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ include "rlnode.labelValue" (printf "%s-%s" .Chart.Name .Chart.Version) | quote }}
{{- end }}

{{/* Takes the chart's map and the user's, and prints each key once. The user's value wins, even if it is empty. */}}
{{- define "rlnode.overlay" -}}
{{- $merged := first . -}}
{{- range $key, $value := last . }}{{ $_ := set $merged $key $value }}{{ end -}}
{{- toYaml $merged -}}
{{- end }}

{{/* Prints "true" if OpenShift chooses the pod's user, and otherwise nothing. */}}
{{- define "rlnode.isOpenShift" -}}
{{- if kindIs "bool" .Values.openshift -}}
{{- if .Values.openshift }}true{{ end -}}
{{- else if .Capabilities.APIVersions.Has "security.openshift.io/v1" -}}
true
{{- end -}}
{{- end }}

{{/* Converts a quantity of Kubernetes, such as 1.5Gi or 4e8, to bytes. Anything else gives 0. */}}
{{- define "rlnode.bytes" -}}
{{- $units := dict "" 1 "m" 1e-3 "k" 1e3 "K" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 0x1p10 "Mi" 0x1p20 "Gi" 0x1p30 "Ti" 0x1p40 -}}
{{- $unit := regexFind "[A-Za-z]*$" (toString .) -}}
{{- mulf (toString . | trimSuffix $unit) (get $units $unit) | int64 -}}
{{- end }}

{{- define "rlnode.capBytes" -}}
{{- include "rlnode.bytes" (trimSuffix "B" .Values.memory.max) -}}
{{- end }}

{{/* The container's memory limit, or 0 if it has none. */}}
{{- define "rlnode.limitBytes" -}}
{{- include "rlnode.bytes" ((.Values.resources).limits).memory -}}
{{- end }}

{{/* What a member may use, in MiB: its tables, its tail (docs/internals/replication.md) and the process (docs/operate/running.md). */}}
{{- define "rlnode.neededMiB" -}}
{{- $cap := divf (include "rlnode.capBytes" .) 0x1p20 -}}
{{- addf $cap (maxf (divf $cap 4) 16) 64 | ceil | int64 -}}
{{- end }}

{{/* The tables of cluster.toml that a node reads only when it starts. */}}
{{- define "rlnode.startupConfig" -}}
{{- $any := eq .Values.ipFamily "IPv6" | ternary "[::]" "0.0.0.0" -}}
{{- $voters := list -}}
{{- range (.Values.exact).voters | int | until }}{{ $voters = append $voters (printf "%s-%d" (include "rlnode.voterName" $) .) }}{{ end -}}
{{- $domain := printf "%s.svc.%s." .Release.Namespace .Values.cluster.domain -}}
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
{{- if (.Values.storage).hostPath }}

[storage]
{{- /* The node creates this subfolder, private to its user, whatever the mode of the host's folder. */}}
dir = "/var/lib/rlnode-host/usage"
{{- end }}

[cluster]
name = "{{ include "rlnode.fullname" . }}"
listen = "{{ $any }}:7401"
peers = ["{{ include "rlnode.fullname" . }}-peers.{{ $domain }}:7401"{{ if $voters }}, "{{ include "rlnode.voterName" . }}.{{ $domain }}:7401"{{ end }}]
expect = {{ required "set cluster.expect to the smallest number of hosts that run the DaemonSet" .Values.cluster.expect | add (len $voters) }}
{{- with .Values.cluster.forgetIsolatedAfter }}
forget_isolated_after = {{ quote . }}
{{- end }}
{{- if .Values.cluster.waitForLatePeers }}
wait_for_late_peers = true
{{- end }}
{{- if (.Values.cluster.secret).name }}
secret = "/etc/rlnode-secret/secret.pem"
{{- end }}

[cluster.tls]
{{- if eq (toString .Values.cluster.tlsSecretType) "kubernetes.io/tls" }}
ca = "/etc/rlnode-tls/ca.crt"
cert = "/etc/rlnode-tls/tls.crt"
key = "/etc/rlnode-tls/tls.key"
{{- else }}
ca = "/etc/rlnode-tls/ca.pem"
cert = "/etc/rlnode-tls/fleet.pem"
key = "/etc/rlnode-tls/fleet.key"
{{- end }}
{{- if $voters }}

[exact]
voters = {{ toJson $voters }}
dir = "/var/lib/rlnode-host/exact"
{{- end }}
{{- end }}
