{{- include "rlnode.validate" . -}}
{{- $isOpenShift := include "rlnode.isOpenShift" . -}}
{{- $storage := .Values.storage | default dict -}}
{{- $secret := .Values.cluster.secret | default dict -}}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ include "rlnode.fullname" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "rlnode.labels" . | nindent 4 }}
spec:
  selector:
    matchLabels:
      {{- include "rlnode.selectorLabels" . | nindent 6 }}
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      {{- if $storage.hostPath }}
      # The old node locks the host's folder, so it must leave before the new one starts.
      maxSurge: 0
      maxUnavailable: 1
      {{- else }}
      # A host's new node joins and loads the usage before its old node leaves.
      maxSurge: 1
      maxUnavailable: 0
      {{- end }}
  minReadySeconds: 10
  template:
    metadata:
      labels:
        {{- include "rlnode.overlay" (list (include "rlnode.labels" . | fromYaml) .Values.podLabels) | nindent 8 }}
      annotations:
        # The checksum leaves out `config`, so that a changed limit replaces no pod.
        {{- $checksum := dict "checksum/startup-config" (include "rlnode.startupConfig" . | sha256sum) }}
        {{- include "rlnode.overlay" (list $checksum .Values.podAnnotations) | nindent 8 }}
    spec:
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
      {{- if and $storage.hostPath $storage.chownImage }}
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
            {{- toYaml . | nindent 12 }}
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
                  fieldPath: {{ .Values.listeners.udp | ternary "status.podIP" "metadata.name" }}
            - name: RLNODE_LOG
              value: {{ quote .Values.log }}
          ports:
            - { name: http, containerPort: 7480 }
            - { name: peers, containerPort: 7401, protocol: UDP }
            {{- if .Values.listeners.udp }}
            - { name: binary, containerPort: 7400, protocol: UDP }
            {{- end }}
            {{- if .Values.listeners.redis }}
            - { name: redis, containerPort: 6379 }
            {{- end }}
            {{- if .Values.listeners.envoy }}
            - { name: grpc, containerPort: 8081 }
            {{- end }}
          livenessProbe:
            httpGet: { path: /livez, port: http }
            timeoutSeconds: 3
          readinessProbe:
            httpGet: { path: /readyz, port: http }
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
            {{- toYaml . | nindent 12 }}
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
            {{- if $storage.hostPath }}
            - { name: storage, mountPath: /var/lib/rlnode-host }
            {{- end }}
      volumes:
        - name: config
          configMap:
            name: {{ include "rlnode.fullname" . | quote }}
        - name: tls
          secret:
            secretName: {{ .Values.cluster.tlsSecret | default (printf "%s-tls" (include "rlnode.fullname" .)) | quote }}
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
        {{- if $storage.hostPath }}
        - name: storage
          hostPath:
            path: {{ quote $storage.hostPath }}
            # The node could not write to a folder that the kubelet has created for root.
            type: {{ empty $storage.chownImage | ternary "Directory" "DirectoryOrCreate" }}
        {{- end }}
      {{- range $field := list "imagePullSecrets" "priorityClassName" "nodeSelector" "affinity" "tolerations" }}
      {{- with get $.Values $field }}
      {{- dict $field . | toYaml | nindent 6 }}
      {{- end }}
      {{- end }}
