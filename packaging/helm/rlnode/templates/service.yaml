# Clients use this service. Without a tier, it leads only to the node on the client's own host.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "rlnode.fullname" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "rlnode.labels" . | nindent 4 }}
spec:
  internalTrafficPolicy: {{ if (.Values.tier).members }}Cluster{{ else }}Local{{ end }}
  ipFamilies: [{{ .Values.ipFamily }}]
  selector:
    {{- include "rlnode.selectorLabels" . | nindent 4 }}
  ports:
    {{- include "rlnode.servicePorts" . | trim | nindent 4 }}
