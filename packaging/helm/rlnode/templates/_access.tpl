{{/* The callers, without those that are `false`. `--reuse-values` ignores a null, so that could not remove one. */}}
{{- define "rlnode.callers" -}}
{{- range $name, $caller := .Values.callers }}
{{- if kindIs "map" $caller }}
{{ quote $name }}: {{ toJson $caller }}
{{- end }}
{{- end }}
{{- end }}

{{/* The rights that a node gives to a request without a credential, as a JSON list. */}}
{{- define "rlnode.anonymousRights" -}}
{{- if kindIs "slice" (.Values.access).anonymous -}}
{{- toJson .Values.access.anonymous -}}
{{- else if include "rlnode.callers" . -}}
[]
{{- else -}}
["check", "read"]
{{- end -}}
{{- end }}

{{/* The files of /etc/rlnode-access, as a list. Each is one entry of a secret. */}}
{{- define "rlnode.credentials" -}}
{{- with (.Values.tls).secret }}
- { path: server.crt, secret: {{ quote . }}, key: tls.crt }
- { path: server.key, secret: {{ quote . }}, key: tls.key }
{{- end }}
{{- with ((.Values.tls).clientCa).name }}
- { path: client-ca.crt, secret: {{ quote . }}, key: {{ $.Values.tls.clientCa.key | default "ca.crt" | quote }} }
{{- end }}
{{- with ((.Values.admin).token).name }}
- { path: admin.token, secret: {{ quote . }}, key: {{ $.Values.admin.token.key | default "token" | quote }} }
{{- end }}
{{- range $name, $caller := include "rlnode.callers" . | fromYaml }}
{{- with ($caller.token).name }}
- { path: caller-{{ $name }}.token, secret: {{ quote . }}, key: {{ $caller.token.key | default "token" | quote }} }
{{- end }}
{{- end }}
{{- end }}

{{/* The tables of cluster.toml about access. It takes the chart's context, and whether the node is a voter. */}}
{{- define "rlnode.accessConfig" -}}
{{- $isVoter := last . -}}
{{- with first . -}}
{{- if (.Values.tls).secret }}

[tls]
cert = "/etc/rlnode-access/server.crt"
key = "/etc/rlnode-access/server.key"
{{- if (.Values.tls.clientCa).name }}
client_ca = "/etc/rlnode-access/client-ca.crt"
{{- end }}
{{- end }}
{{- if ((.Values.admin).token).name }}

[admin]
token_file = "/etc/rlnode-access/admin.token"
{{- end }}
{{- range $name, $caller := include "rlnode.callers" . | fromYaml }}

[[caller]]
name = {{ quote $name }}
{{- if ($caller.token).name }}
token_file = "/etc/rlnode-access/caller-{{ $name }}.token"
{{- end }}
{{- with $caller.certificate }}
certificate = {{ quote . }}
{{- end }}
{{- if kindIs "slice" $caller.rights }}
rights = {{ toJson $caller.rights }}
{{- end }}
{{- end }}
{{- $anonymous := include "rlnode.anonymousRights" . }}

[access]
anonymous = {{ $anonymous }}
{{- if and (.Values.access).openUdp .Values.listeners.udp (not $isVoter) (not (has "check" (fromJsonArray $anonymous))) }}
open_udp = true
{{- end }}
{{- end }}
{{- end }}
