{{/*
What depends on the running release. The chart gets only its own resources, and only by name, so Helm
needs no further permission. `helm template` finds none.
*/}}

{{/* A resource as JSON, or `{}`. It takes the chart's context, and the API version, kind and name. */}}
{{- define "rlnode.live" -}}
{{- lookup (index . 1) (index . 2) (first .).Release.Namespace (last .) | toJson -}}
{{- end }}

{{/* The running workload as JSON, or `{}`. It takes the chart's context, and whether that of the voters is meant. */}}
{{- define "rlnode.liveWorkload" -}}
{{- $chart := first . -}}
{{- if last . -}}
{{- include "rlnode.live" (list $chart "apps/v1" "StatefulSet" (include "rlnode.voterName" $chart)) -}}
{{- else -}}
{{- $name := include "rlnode.fullname" $chart -}}
{{- $kind := include "rlnode.kind" $chart -}}
{{- with (include "rlnode.live" (list $chart "v1" "Service" $name) | fromJson).spec -}}
{{- $kind = eq (toString .internalTrafficPolicy) "Local" | ternary "DaemonSet" "Deployment" -}}
{{- end -}}
{{- include "rlnode.live" (list $chart "apps/v1" $kind $name) -}}
{{- end -}}
{{- end }}

{{/*
The names of the other ConfigMaps that running pods may mount, between spaces, with the same arguments.
The workload's annotation carries them from upgrade to upgrade, until one finds all pods replaced.
*/}}
{{- define "rlnode.formerConfigs" -}}
{{- $names := list -}}
{{- with include "rlnode.liveWorkload" . | fromJson -}}
{{- range .spec.template.spec.volumes }}{{ if eq .name "config" }}{{ $names = list (.configMap).name }}{{ end }}{{ end -}}
{{- $pods := coalesce (.status).replicas (.status).currentNumberScheduled | int -}}
{{- $updated := coalesce (.status).updatedReplicas (.status).updatedNumberScheduled | int -}}
{{- if or (lt $updated $pods) (lt (int (.status).observedGeneration) (int .metadata.generation)) -}}
{{- $names = dig "annotations" "rlnode/former-configs" "" .metadata | splitList " " | concat $names -}}
{{- end -}}
{{- end -}}
{{- without $names (include "rlnode.configName" .) | compact | uniq | join " " -}}
{{- end }}

{{/* Refuses an upgrade that would fail halfway, lose the usage, or take the voters' majority. */}}
{{- define "rlnode.validateUpgrade" -}}

{{- with include "rlnode.liveWorkload" (list . false) | fromJson -}}
{{- if and (ne .kind (include "rlnode.kind" $)) (ne (dig "annotations" "helm.sh/resource-policy" "" .metadata) "keep") -}}
{{- fail (printf "Helm would delete the %s before the new pods have its usage; run `kubectl -n %s annotate %s/%s helm.sh/resource-policy=keep`, upgrade, and delete it after the rollout"
    .kind $.Release.Namespace (lower .kind) .metadata.name) -}}
{{- end -}}
{{- end -}}

{{- if (.Values.exact).voters -}}
{{- $exact := .Values.exact -}}
{{- with include "rlnode.liveWorkload" (list . true) | fromJson -}}
{{- $claim := (first .spec.volumeClaimTemplates).spec -}}
{{- $size := $claim.resources.requests.storage -}}
{{- $class := $claim.storageClassName | default "" -}}
{{- if or (ne (include "rlnode.bytes" $size) (include "rlnode.bytes" $exact.storageSize)) (ne $class ($exact.storageClass | default "")) -}}
{{- fail (printf "Kubernetes cannot change the volumes of a StatefulSet; keep exact.storageSize `%s` and exact.storageClass `%s`, or follow \"Changing the voters' volumes\" in docs/operate/kubernetes.md" $size $class) -}}
{{- end -}}

{{- /* A server-side apply leaves the defaults of a rolling update behind, and Kubernetes then refuses it. */ -}}
{{- $isManual := eq (toString $exact.updateStrategy) "OnDelete" -}}
{{- if and $isManual (.spec.updateStrategy).rollingUpdate -}}
{{- fail (printf "exact.updateStrategy `OnDelete` needs a new StatefulSet; first run `kubectl -n %s delete statefulset %s --cascade=orphan`, which leaves the voters running"
    $.Release.Namespace .metadata.name) -}}
{{- end -}}

{{- /* A StatefulSet with parallel pods replaces a sound one although another is down. */ -}}
{{- $ready := int (.status).readyReplicas -}}
{{- $isChanged := ne (dig "annotations" "checksum/pod" "" .metadata) (include "rlnode.pod" (list $ true) | sha256sum) -}}
{{- $isPending := and (eq (toString (.spec.updateStrategy).type) "OnDelete") (lt (int (.status).updatedReplicas) (int .spec.replicas)) -}}
{{- if and (or $isChanged $isPending) (eq $ready (div .spec.replicas 2 | add1)) (not $isManual) -}}
{{- fail (printf "only %d of %v voters are ready, so a rollout would take their majority; wait for the others, or set exact.updateStrategy=OnDelete and replace those first" $ready .spec.replicas) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- end }}
