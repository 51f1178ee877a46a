# Agents connect here. It routes only to nodes that have caught up.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "skein.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "skein.labels" . | nindent 4 }}
spec:
  # A client that reconnects reaches the same node while that is ready, and so reads its own writes.
  sessionAffinity: ClientIP
  selector: {{- include "skein.selectorLabels" . | nindent 4 }}
  ports:
    - { name: http, port: 7401, targetPort: http, appProtocol: {{ include "skein.scheme" . }} }
---
# Nodes discover each other here, and Prometheus finds them. It lists every pod, ready or not.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "skein.name" . }}-peers
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "skein.labels" . | nindent 4 }}
    app.kubernetes.io/component: peers
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "skein.selectorLabels" . | nindent 4 }}
  ports:
    - { name: peers, port: 7400, targetPort: peers }
    - { name: http, port: 7401, targetPort: http, appProtocol: {{ include "skein.scheme" . }} }
