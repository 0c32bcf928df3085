# Clients use this service. It leads only to the node on the client's own host.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "rlnode.fullname" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "rlnode.labels" . | nindent 4 }}
spec:
  internalTrafficPolicy: Local
  ipFamilies: [{{ .Values.ipFamily }}]
  selector:
    {{- include "rlnode.selectorLabels" . | nindent 4 }}
  ports:
    - { name: http, port: 7480, targetPort: http }
    {{- if .Values.listeners.udp }}
    - { name: binary, port: 7400, targetPort: binary, protocol: UDP }
    {{- end }}
    {{- if .Values.listeners.redis }}
    - { name: redis, port: 6379, targetPort: redis }
    {{- end }}
    {{- if .Values.listeners.envoy }}
    - { name: grpc, port: 8081, targetPort: grpc }
    {{- end }}
