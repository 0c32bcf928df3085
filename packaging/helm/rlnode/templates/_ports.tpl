{{/* Prints "true" if the pods have no TCP port without TLS, and otherwise nothing. */}}
{{- define "rlnode.isTlsOnly" -}}
{{- if and (.Values.tls).secret (not (.Values.tls).keepPlain) }}true{{ end -}}
{{- end }}

{{/*
The open ports for clients, as a list. TLS has its own, so that a port means the same on the old and
the new pods of a rollout. TCP avoids UDP's 7400, because Helm 3 merges ports by their number alone.
*/}}
{{- define "rlnode.ports" -}}
{{- range list
    (dict "listener" "http" "name" "http" "port" 7480 "tlsName" "https" "tlsPort" 7443)
    (dict "listener" "tcp" "name" "tcp" "port" 7402 "tlsName" "tls" "tlsPort" 7442)
    (dict "listener" "redis" "name" "redis" "port" 6379 "tlsName" "tls-redis" "tlsPort" 6380)
    (dict "listener" "envoy" "name" "grpc" "port" 8081 "tlsName" "tls-grpc" "tlsPort" 8443)
    (dict "listener" "spoe" "name" "spoe" "port" 7482 "tlsName" "tls-spoe" "tlsPort" 7444)
    (dict "listener" "metrics" "name" "http-metrics" "port" 7483 "tlsName" "https-metrics" "tlsPort" 7445) }}
{{- if or (eq .listener "http") (get $.Values.listeners .listener) }}
{{- if not (include "rlnode.isTlsOnly" $) }}
- { listener: {{ .listener }}, name: {{ .name }}, port: {{ .port }}, protocol: TCP, scheme: "" }
{{- end }}
{{- if ($.Values.tls).secret }}
- { listener: {{ .listener }}, name: {{ .tlsName }}, port: {{ .tlsPort }}, protocol: TCP, scheme: "tls://" }
{{- end }}
{{- end }}
{{- end }}
{{- if .Values.listeners.udp }}
- { listener: udp, name: binary, port: 7400, protocol: UDP }
{{- end }}
{{- end }}

{{/* What follows `http` or `https` in the name of the port for metrics and probes. */}}
{{- define "rlnode.monitorPortSuffix" -}}
{{- if .Values.listeners.metrics }}-metrics{{ end -}}
{{- end }}

{{/* With a named target, a service skips the pods that lack the port. */}}
{{- define "rlnode.servicePorts" -}}
{{- range include "rlnode.ports" . | fromYamlArray }}
- { name: {{ .name }}, port: {{ .port }}, targetPort: {{ .name }}, protocol: {{ .protocol }} }
{{- end }}
{{- end }}

{{/* A value of `[listen]`. It takes the chart's context, and the name of a TCP listener. */}}
{{- define "rlnode.addresses" -}}
{{- $chart := first . -}}
{{- $listener := last . -}}
{{- $any := eq $chart.Values.ipFamily "IPv6" | ternary "[::]" "0.0.0.0" -}}
{{- $addresses := list -}}
{{- /* `kubectl port-forward` arrives on loopback, and has its own encryption. */ -}}
{{- if and (eq $listener "http") (include "rlnode.isTlsOnly" $chart) }}{{ $addresses = list "127.0.0.1:7480" }}{{ end -}}
{{- range include "rlnode.ports" $chart | fromYamlArray -}}
{{- if eq .listener $listener }}{{ $addresses = append $addresses (printf "%s%s:%v" .scheme $any .port) }}{{ end -}}
{{- end -}}
{{- eq (len $addresses) 1 | ternary (first $addresses) $addresses | toJson -}}
{{- end }}
