{{- include "rlnode.validate" . -}}
{{- include "rlnode.validateAccess" . -}}
{{- include "rlnode.validateUpgrade" . -}}
{{- range $isVoter := empty (.Values.exact).voters | ternary (list false) (list false true) }}
{{- $node := list $ $isVoter }}
{{- $files := dict (include "rlnode.configName" $node) (include "rlnode.config" $node) }}
{{- /* The old pods of a rollout keep their file, and can start again with it. */}}
{{- range $name := include "rlnode.formerConfigs" $node | splitList " " | compact }}
{{- with (include "rlnode.live" (list $ "v1" "ConfigMap" $name) | fromJson).data }}
{{- $_ := set $files $name (get . "cluster.toml") }}
{{- end }}
{{- end }}
{{- range $name, $file := $files }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ quote $name }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include ($isVoter | ternary "rlnode.voterLabels" "rlnode.labels") $ | nindent 4 }}
data:
  cluster.toml: |
    {{- trim $file | nindent 4 }}
{{- end }}
{{- end }}
