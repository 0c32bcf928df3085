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
{{- if regexMatch `(?m)^[ \t]*storage[ \t]*=[ \t]*false` .Values.config -}}
{{- fail "config turns the storage off; remove `storage = false` from it, or remove storage.hostPath" -}}
{{- end -}}
{{- end -}}

{{- if regexMatch `(?m)^[ \t]*\[[ \t]*exact[ \t]*\]` .Values.config -}}
{{- fail "the pods that answer clients cannot be voters; remove `[exact]` from config, and set exact.voters" -}}
{{- end -}}
{{- if (.Values.exact).voters -}}
{{- if not .Values.exact.storageSize -}}
{{- fail "voters without persistent storage would forget the usage; set exact.storageSize, such as 2Gi" -}}
{{- end -}}
{{- else if regexMatch `(?m)^([^#\n]*[{,])?[ \t]*exact[ \t]*=[ \t]*true` .Values.config -}}
{{- fail "a limit in config is exact, which needs voters; set exact.voters=3 and exact.storageSize" -}}
{{- end -}}

{{- with (.Values.tier).members | int -}}
{{- if eq . 1 -}}
{{- fail "a tier of one member loses all usage with its pod; set tier.members to 2 or more" -}}
{{- end -}}
{{- if gt (int $.Values.cluster.expect) . -}}
{{- fail (printf "cluster.expect `%v` is above tier.members, so a part of each limit would stay unused; set it to %d" $.Values.cluster.expect .) -}}
{{- end -}}
{{- end -}}

{{- if and .Values.priority .Values.priorityClassName -}}
{{- fail "priority creates a class, and priorityClassName names another; remove one of them" -}}
{{- end -}}

{{- /* A file in another folder may come from the image or a webhook, so NOTES.txt only warns of it. */ -}}
{{- range include "rlnode.unmountedFiles" . | fromYamlArray -}}
{{- if regexMatch "^/etc/rlnode(-files)?/" . -}}
{{- fail (printf "config names `%s`, which no pod has; for a table, set files.NAME to its volume and write `/etc/rlnode-files/NAME/%s`; for the admin token, set admin.token.name instead" . (base .)) -}}
{{- end -}}
{{- end -}}

{{- end }}

{{- define "rlnode.validateAccess" -}}
{{- $tls := .Values.tls | default dict -}}
{{- $callers := include "rlnode.callers" . | fromYaml -}}
{{- $anonymous := include "rlnode.anonymousRights" . | fromJsonArray -}}

{{- with regexFind `(?m)^[ \t]*\[+[ \t]*(tls|caller|access)[ \t]*\]+` .Values.config -}}
{{- fail (printf "the chart writes `%s`; remove it from config, and use the values tls, callers and access" (trim .)) -}}
{{- end -}}
{{- if and ((.Values.admin).token).name (regexMatch `(?m)^[ \t]*\[[ \t]*admin[ \t]*\]` .Values.config) -}}
{{- fail "admin.token adds `[admin]`; remove that table from config" -}}
{{- end -}}

{{- if and ($tls.clientCa).name (not $tls.secret) -}}
{{- fail "tls.clientCa needs TLS; set tls.secret" -}}
{{- end -}}
{{- if has (include "rlnode.clusterTlsSecret" .) (list $tls.secret ($tls.clientCa).name) -}}
{{- fail (printf "the secret `%s` is for the links between nodes; give tls a secret from another authority" (include "rlnode.clusterTlsSecret" .)) -}}
{{- end -}}

{{- if and .Values.callers (not $callers) (not (kindIs "slice" (.Values.access).anonymous)) -}}
{{- fail "without its last caller, the release would let every pod in; set access.anonymous to [] to keep it closed, or to [check, read] to open it" -}}
{{- end -}}

{{- range $name, $caller := $callers -}}
{{- if not (or ($caller.token).name $caller.certificate) -}}
{{- fail (printf "the caller `%s` has no credential; set its token.name or certificate" $name) -}}
{{- end -}}
{{- if and $caller.certificate (not ($tls.clientCa).name) -}}
{{- fail (printf "the certificate of the caller `%s` needs an authority; set tls.clientCa.name" $name) -}}
{{- end -}}
{{- end -}}

{{- if and .Values.listeners.udp (not (has "check" $anonymous)) (not (.Values.access).openUdp) -}}
{{- fail "listeners.udp lets every pod check without a credential; use listeners.tcp instead, or set access.openUdp=true" -}}
{{- end -}}

{{- if and (.Values.networkPolicy).enabled (not .Values.networkPolicy.clients) -}}
{{- fail "this NetworkPolicy would lock out every client; set networkPolicy.clients" -}}
{{- end -}}

{{- if (.Values.podMonitor).enabled -}}
{{- with .Values.podMonitor.caller -}}
{{- $caller := get $callers . | default dict -}}
{{- if not (and ($caller.token).name (has "read" ($caller.rights | default list))) -}}
{{- fail (printf "podMonitor.caller `%s` cannot read the metrics; list it in callers with a token and the right `read`" .) -}}
{{- end -}}
{{- else -}}
{{- if not (or (has "read" $anonymous) ((.Values.podMonitor.endpoint).tlsConfig).cert) -}}
{{- fail "the metrics need the right `read`; set podMonitor.caller, or add it to access.anonymous" -}}
{{- end -}}
{{- end -}}
{{- if and (.Values.networkPolicy).enabled (not .Values.networkPolicy.monitors) -}}
{{- fail "this NetworkPolicy would lock out Prometheus; set networkPolicy.monitors" -}}
{{- end -}}
{{- end -}}

{{- end }}
