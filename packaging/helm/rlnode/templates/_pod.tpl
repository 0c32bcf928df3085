{{/* The pod template of a node. It takes the chart's context, and whether the node is a voter. */}}
{{- define "rlnode.pod" -}}
{{- $chart := first . -}}
{{- $labels := include (last . | ternary "rlnode.voterLabels" "rlnode.labels") $chart | fromYaml -}}
metadata:
  labels:
    {{- include "rlnode.overlay" (list $labels (omit ($chart.Values.podLabels | default dict) "app.kubernetes.io/name")) | nindent 4 }}
  annotations:
    # The checksum leaves out `config` and the rights, so that a change of them replaces no pod.
    {{- $annotations := dict "checksum/startup-config" (include "rlnode.startupConfig" $chart | sha256sum) }}
    {{- /* The cluster autoscaler would otherwise keep every host that has this emptyDir on its disk. */}}
    {{- $_ := set $annotations "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes" "state" }}
    {{- include "rlnode.overlay" (list $annotations $chart.Values.podAnnotations) | nindent 4 }}
spec:
  {{- include "rlnode.podSpec" . | nindent 2 }}
{{- end }}

{{- define "rlnode.podSpec" -}}
{{- $isVoter := last . -}}
{{- with first . -}}
{{- $isOpenShift := include "rlnode.isOpenShift" . -}}
{{- $storage := .Values.storage | default dict -}}
{{- $secret := .Values.cluster.secret | default dict -}}
{{- /* A voter has a volume claim instead of the host's folder, and no clients. */ -}}
{{- $hostPath := $isVoter | ternary "" $storage.hostPath -}}
{{- $listeners := $isVoter | ternary dict .Values.listeners -}}
{{- $credentials := include "rlnode.credentials" . | fromYamlArray -}}
{{- $fileVolumes := include "rlnode.fileVolumes" . | fromYamlArray -}}
{{- $probePort := printf (empty (include "rlnode.isTlsOnly" .) | ternary "port: http%s" "port: https%s, scheme: HTTPS") (include "rlnode.monitorPortSuffix" .) -}}
{{- $values := set (omit .Values "priorityClassName") "priorityClassName" (include "rlnode.priorityClassName" .) -}}
{{- if or $isVoter (and $hostPath (.Values.tier).members) -}}
{{- /* One host must not take two voters with it, and two members cannot share its folder. */ -}}
{{- $selector := include ($isVoter | ternary "rlnode.voterSelectorLabels" "rlnode.selectorLabels") . | fromYaml -}}
{{- $apart := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" $selector) -}}
{{- $affinity := .Values.affinity | default dict | deepCopy -}}
{{- $anti := get $affinity "podAntiAffinity" | default dict -}}
{{- $rules := "requiredDuringSchedulingIgnoredDuringExecution" -}}
{{- $_ := set $anti $rules (append (get $anti $rules | default list) $apart) -}}
{{- $_ = set $values "affinity" (set $affinity "podAntiAffinity" $anti) -}}
{{- end -}}
automountServiceAccountToken: false
enableServiceLinks: false
terminationGracePeriodSeconds: 15
securityContext:
  runAsNonRoot: true
  {{- if not $isOpenShift }}
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  {{- end }}
  seccompProfile:
    type: RuntimeDefault
{{- if and $hostPath $storage.chownImage }}
# The kubelet creates a host's folder for root, and does not apply `fsGroup` to it.
initContainers:
  - name: chown
    image: {{ quote $storage.chownImage }}
    command: [chown, "65532:65532", /var/lib/rlnode-host]
    securityContext:
      runAsNonRoot: false
      runAsUser: 0
      allowPrivilegeEscalation: false
      readOnlyRootFilesystem: true
      capabilities:
        drop: [ALL]
        add: [CHOWN]
    {{- with .Values.resources }}
    resources:
      {{- toYaml . | nindent 6 }}
    {{- end }}
    volumeMounts:
      - { name: storage, mountPath: /var/lib/rlnode-host }
{{- end }}
containers:
  - name: rlnode
    image: "{{ required "set image.repository to the repository to which you pushed the image" .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
    imagePullPolicy: {{ .Values.image.pullPolicy }}
    args: [--config, /etc/rlnode/cluster.toml, --log-format, json]
    env:
      # Not the host's name: during an update, two nodes run on one host.
      - name: RLNODE_NODE
        valueFrom:
          fieldRef:
            fieldPath: {{ $listeners.udp | default false | ternary "status.podIP" "metadata.name" }}
      - name: RLNODE_LOG
        value: {{ quote .Values.log }}
    ports:
      {{- range include "rlnode.ports" . | fromYamlArray }}
      {{- if or (not $isVoter) (eq .listener "http" "metrics") }}
      - { name: {{ .name }}, containerPort: {{ .port }}, protocol: {{ .protocol }} }
      {{- end }}
      {{- end }}
      - { name: peers, containerPort: 7401, protocol: UDP }
    # The node does not answer while it loads its storage.
    startupProbe:
      httpGet: { path: /livez, {{ $probePort }} }
      timeoutSeconds: 3
      periodSeconds: 1
      failureThreshold: 600
    livenessProbe:
      httpGet: { path: /livez, {{ $probePort }} }
      timeoutSeconds: 3
    readinessProbe:
      httpGet: { path: {{ $isVoter | ternary "/voterz" "/readyz" }}, {{ $probePort }} }
      periodSeconds: 2
    lifecycle:
      # The node keeps answering while the host stops routing new clients to it.
      preStop:
        sleep: { seconds: 5 }
    securityContext:
      {{- if $isOpenShift }}
      # This is OpenShift's usual group. It can read the key even if the pod gets no `fsGroup`.
      runAsGroup: 0
      {{- end }}
      allowPrivilegeEscalation: false
      readOnlyRootFilesystem: true
      capabilities:
        drop: [ALL]
    {{- with .Values.resources }}
    resources:
      {{- toYaml . | nindent 6 }}
    {{- end }}
    volumeMounts:
      # The kubelet would not update a file that is mounted with `subPath`.
      - { name: config, mountPath: /etc/rlnode, readOnly: true }
      - { name: tls, mountPath: /etc/rlnode-tls, readOnly: true }
      - { name: sockets, mountPath: /run/rlnode }
      - { name: state, mountPath: /var/lib/rlnode }
      {{- if $secret.name }}
      - { name: cluster-secret, mountPath: /etc/rlnode-secret, readOnly: true }
      {{- end }}
      {{- if or $hostPath $isVoter }}
      - { name: storage, mountPath: /var/lib/rlnode-host }
      {{- end }}
      {{- if $credentials }}
      - { name: access, mountPath: /etc/rlnode-access, readOnly: true }
      {{- end }}
      {{- range $fileVolumes }}
      - { name: {{ .name }}, mountPath: /etc/rlnode-files/{{ trimPrefix "files-" .name }}, readOnly: true }
      {{- end }}
volumes:
  - name: config
    configMap:
      name: {{ include "rlnode.configName" (list . $isVoter) | quote }}
  - name: tls
    secret:
      secretName: {{ include "rlnode.clusterTlsSecret" . | quote }}
      # This is 0440. With `fsGroup`, only root and the node can read the key.
      defaultMode: 288
  - name: sockets
    emptyDir: { medium: Memory }
  - name: state
    emptyDir: {}
  {{- if $secret.name }}
  - name: cluster-secret
    secret:
      secretName: {{ quote $secret.name }}
      items:
        - { key: {{ $secret.key | default "secret.pem" | quote }}, path: secret.pem }
      defaultMode: 288
  {{- end }}
  {{- if $hostPath }}
  - name: storage
    hostPath:
      path: {{ quote $hostPath }}
      # The node could not write to a folder that the kubelet has created for root.
      type: {{ empty $storage.chownImage | ternary "Directory" "DirectoryOrCreate" }}
  {{- end }}
  {{- with $credentials }}
  - name: access
    projected:
      defaultMode: 288
      sources:
        {{- range . }}
        - secret:
            name: {{ quote .secret }}
            # While a required secret is missing, the kubelet updates none of the others.
            optional: true
            items:
              - { key: {{ quote .key }}, path: {{ quote .path }} }
        {{- end }}
  {{- end }}
  {{- with $fileVolumes }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- range $field := list "imagePullSecrets" "priorityClassName" "nodeSelector" "affinity" "tolerations" }}
{{- with get $values $field }}
{{- dict $field . | toYaml | nindent 0 }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
