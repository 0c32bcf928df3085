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

{{/* Kubernetes refuses to change a workload's selector, so these must stay the same in every release. */}}
{{- define "rlnode.selectorLabels" -}}
app.kubernetes.io/name: {{ include "rlnode.labelValue" (.Values.nameOverride | default .Chart.Name) | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* A StatefulSet's name has 52 characters at most. */}}
{{- define "rlnode.voterName" -}}
{{- include "rlnode.fullname" . | trunc 46 | trimAll "-" }}-voter
{{- end }}

{{/* Neither the other nodes' workload nor the clients' services select a voter. */}}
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

{{- define "rlnode.voterLabels" -}}
{{- include "rlnode.overlay" (list (include "rlnode.labels" . | fromYaml) (include "rlnode.voterSelectorLabels" . | fromYaml)) -}}
{{- end }}

{{/* Selects every pod of the release, with the voters. */}}
{{- define "rlnode.clusterSelector" -}}
{{- $key := "app.kubernetes.io/name" -}}
matchLabels:
  app.kubernetes.io/instance: {{ .Release.Name | quote }}
matchExpressions:
  - key: {{ $key }}
    operator: In
    values:
      - {{ get (include "rlnode.selectorLabels" . | fromYaml) $key | quote }}
      - {{ get (include "rlnode.voterSelectorLabels" . | fromYaml) $key | quote }}
{{- end }}

{{/* The kind of the workload that answers the clients. */}}
{{- define "rlnode.kind" -}}
{{- if (.Values.tier).members }}Deployment{{ else }}DaemonSet{{ end -}}
{{- end }}

{{/* The name of a tier's headless service. */}}
{{- define "rlnode.tierName" -}}
{{- include "rlnode.fullname" . }}-tier
{{- end }}

{{- define "rlnode.clusterTlsSecret" -}}
{{- .Values.cluster.tlsSecret | default (printf "%s-tls" (include "rlnode.fullname" .)) -}}
{{- end }}

{{/* A class belongs to no namespace, and its value cannot change, so the name of the chart's own has both. */}}
{{- define "rlnode.priorityClassName" -}}
{{- if .Values.priority -}}
{{- printf "%s.%s.%d" (include "rlnode.fullname" .) .Release.Namespace (int .Values.priority) -}}
{{- else -}}
{{- .Values.priorityClassName | default "" -}}
{{- end -}}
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
