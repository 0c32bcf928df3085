{{/* cluster.toml. It takes the chart's context, and whether the node is a voter. */}}
{{- define "rlnode.config" -}}
{{- $startup := include "rlnode.startupConfig" (first .) -}}
{{- /* A voter's name is no address, so it cannot listen for UDP. */ -}}
{{- if last . }}{{ $startup = replace `udp = "{node}:7400"` "udp = false" $startup }}{{ end -}}
{{- /* `config` comes first, because it may have settings that must precede every table. */ -}}
{{ (first .).Values.config | trim }}

{{ $startup }}
{{- include "rlnode.accessConfig" . }}
{{- end }}

{{/*
The name of the ConfigMap, with the same arguments. Running pods reload their ConfigMap, so a file
that needs other volumes, another node name or a newer image gets a name that only the new pods mount.
*/}}
{{- define "rlnode.configName" -}}
{{- include (last . | ternary "rlnode.voterName" "rlnode.fullname") (first .) -}}
{{- with first . -}}
{{- $needs := concat (include "rlnode.fileVolumes" . | fromYamlArray) (include "rlnode.credentials" . | fromYamlArray) -}}
{{- range $feature, $isOn := dict
    "udp" .Values.listeners.udp
    "tcp" .Values.listeners.tcp
    "metrics" .Values.listeners.metrics
    "keepPlain" (.Values.tls).keepPlain
    "anonymous" (and (kindIs "slice" (.Values.access).anonymous) (not (include "rlnode.callers" . | fromYaml)))
    "storage" (.Values.storage).hostPath
    "secret" (.Values.cluster.secret).name
    "tlsSecretType" (eq (toString .Values.cluster.tlsSecretType) "kubernetes.io/tls")
    "never" (has .Values.cluster.forgetIsolatedAfter (list "" "never"))
    "waitForLatePeers" .Values.cluster.waitForLatePeers -}}
{{- if $isOn }}{{ $needs = append $needs $feature }}{{ end -}}
{{- end -}}
{{- with $needs }}-{{ toJson . | sha256sum | trunc 8 }}{{ end -}}
{{- end -}}
{{- end }}

{{/* The tables of cluster.toml that a node reads only when it starts. */}}
{{- define "rlnode.startupConfig" -}}
{{- $any := eq .Values.ipFamily "IPv6" | ternary "[::]" "0.0.0.0" -}}
{{- $voters := list -}}
{{- range (.Values.exact).voters | int | until }}{{ $voters = append $voters (printf "%s-%d" (include "rlnode.voterName" $) .) }}{{ end -}}
{{- $domain := printf "%s.svc.%s." .Release.Namespace .Values.cluster.domain -}}
[listen]
unix_mode = 0o600
http = {{ include "rlnode.addresses" (list . "http") }}
{{- /* UDP cannot listen on a wildcard, so the node's name is then the pod's address. */}}
udp = {{ .Values.listeners.udp | ternary (quote "{node}:7400") "false" }}
{{- range $listener := list "tcp" "redis" "envoy" "spoe" "metrics" }}
{{- if get $.Values.listeners $listener }}
{{ $listener }} = {{ include "rlnode.addresses" (list $ $listener) }}
{{- end }}
{{- end }}

[memory]
max = {{ quote .Values.memory.max }}
{{- if ne .Values.memory.whenFull "overflow" }}
when_full = {{ quote .Values.memory.whenFull }}
{{- end }}
{{- if (.Values.storage).hostPath }}

[storage]
{{- /* The node creates this subfolder, private to its user, whatever the mode of the host's folder. */}}
dir = "/var/lib/rlnode-host/usage"
{{- end }}

[cluster]
name = "{{ include "rlnode.fullname" . }}"
listen = "{{ $any }}:7401"
peers = ["{{ include "rlnode.fullname" . }}-peers.{{ $domain }}:7401"{{ if $voters }}, "{{ include "rlnode.voterName" . }}.{{ $domain }}:7401"{{ end }}]
expect = {{ required "set cluster.expect to the smallest number of hosts that run the DaemonSet, or set tier.members" (coalesce .Values.cluster.expect (.Values.tier).members) | add (len $voters) }}
{{- if kindIs "string" .Values.cluster.forgetIsolatedAfter }}
forget_isolated_after = {{ .Values.cluster.forgetIsolatedAfter | default "never" | quote }}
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

{{/* The volumes of `files`, as a list, without those that are `false`. */}}
{{- define "rlnode.fileVolumes" -}}
{{- range $name, $source := .Values.files }}
{{- if $source }}
- {{ merge (dict "name" (print "files-" $name)) $source | toJson }}
{{- end }}
{{- end }}
{{- end }}

{{/* The absolute paths of the tables and the token in `config` that no volume can provide, as a list. */}}
{{- define "rlnode.unmountedFiles" -}}
{{- $folders := list "/etc/rlnode-tls" "/var/lib/rlnode-host" -}}
{{- range $name, $source := .Values.files }}{{ if $source }}{{ $folders = append $folders (print "/etc/rlnode-files/" $name) }}{{ end }}{{ end -}}
{{- $setting := `(?m)^[ \t]*(?:customers|(?:admin[ \t.={]+)?token_file)[ \t]*=[ \t]*["']([^"'\n]+)` -}}
{{- range regexFindAll $setting .Values.config -1 }}
{{- $path := regexReplaceAll $setting . "${1}" }}
{{- $path = isAbs $path | ternary $path (print "/etc/rlnode/" $path) | clean }}
{{- if not (regexMatch (printf "^(%s)(/|$)" (join "|" $folders)) $path) }}
- {{ quote $path }}
{{- end }}
{{- end }}
{{- end }}
