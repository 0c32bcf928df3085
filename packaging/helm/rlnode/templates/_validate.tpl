{{/* Refuses the combinations of values that cannot work. values.schema.json checks each value alone. */}}
{{- define "rlnode.validate" -}}

{{- /* A prefix would rename the releases that run under such a name on a newer Kubernetes. */ -}}
{{- $name := include "rlnode.fullname" . -}}
{{- if and (regexMatch "^[0-9]" $name) (semverCompare "<1.36.0-0" .Capabilities.KubeVersion.Version) -}}
{{- fail (printf "the service `%s` must start with a letter before Kubernetes 1.36; set fullnameOverride" $name) -}}
{{- end -}}

{{- $selector := include "rlnode.selectorLabels" . | fromYaml -}}
{{- range $key, $value := .Values.podLabels -}}
{{- if and (hasKey $selector $key) (ne $value (get $selector $key)) -}}
{{- fail (printf "podLabels cannot change `%s`, which selects the pods; remove it" $key) -}}
{{- end -}}
{{- end -}}

{{- if and .Values.listeners.udp (eq .Values.ipFamily "IPv6") -}}
{{- fail "listeners.udp needs the ipFamily IPv4; use another listener" -}}
{{- end -}}

{{- if and (eq (toString .Values.cluster.tlsSecretType) "kubernetes.io/tls") (not (.Values.cluster.secret).name) -}}
{{- fail "a secret of the type `kubernetes.io/tls` lacks the cluster secret; set cluster.secret.name" -}}
{{- end -}}

{{- /* A limit between the cap and the whole need is enough for many clusters, so NOTES.txt only warns of it. */ -}}
{{- $limit := include "rlnode.limitBytes" . | int64 -}}
{{- if and $limit (le $limit (include "rlnode.capBytes" . | int64)) -}}
{{- fail (printf "memory.max `%s` does not fit into resources.limits.memory `%v`; lower it, or raise the limit to %sMi"
    .Values.memory.max .Values.resources.limits.memory (include "rlnode.neededMiB" .)) -}}
{{- end -}}

{{- if (.Values.storage).hostPath -}}
{{- if include "rlnode.isOpenShift" . -}}
{{- fail "OpenShift's restricted-v2 forbids storage.hostPath; remove it, or grant a profile that allows it and set openshift=false" -}}
{{- end -}}
{{- if regexMatch `(?m)^[ \t]*\[[ \t]*storage[ \t]*\]` .Values.config -}}
{{- fail "storage.hostPath adds `[storage]`; remove that table from config" -}}
{{- end -}}
{{- end -}}

{{- if regexMatch `(?m)^[ \t]*\[[ \t]*exact[ \t]*\]` .Values.config -}}
{{- fail "the pods of the DaemonSet cannot be voters; remove `[exact]` from config, and set exact.voters" -}}
{{- end -}}
{{- if (.Values.exact).voters -}}
{{- if not .Values.exact.storageSize -}}
{{- fail "voters without persistent storage would forget the usage; set exact.storageSize, such as 2Gi" -}}
{{- end -}}
{{- else if regexMatch `(?m)^([^#\n]*[{,])?[ \t]*exact[ \t]*=[ \t]*true` .Values.config -}}
{{- fail "a limit in config is exact, which needs voters; set exact.voters=3 and exact.storageSize" -}}
{{- end -}}

{{- end }}
