{{- if .Values.examples.client.replicas }}
# Stateless agents. They are not members of the fleet, so they can be scaled and killed freely.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "skein.name" . }}-client
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "skein.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.examples.client.replicas }}
  selector:
    matchLabels: { app.kubernetes.io/name: skein-client, app.kubernetes.io/instance: {{ .Release.Name | quote }} }
  template:
    metadata:
      labels:
        app.kubernetes.io/name: skein-client
        app.kubernetes.io/instance: {{ .Release.Name | quote }}
    spec:
      {{- include "skein.pod" . | nindent 6 }}
      automountServiceAccountToken: false
      containers:
        - name: agent
          {{- include "skein.container" . | nindent 10 }}
          command: [node, /usr/lib/skein/example/agent.mjs]
          env:
            - { name: SKEIN_NODE, value: 'http://{{ include "skein.name" . }}:7401' }
            - name: SKEIN_TOKEN
              valueFrom: { secretKeyRef: { name: {{ include "skein.secretName" . }}, key: agent.token } }
          resources:
            requests: { cpu: 10m, memory: 96Mi }
          volumeMounts:
            - { name: example, mountPath: /usr/lib/skein/example, readOnly: true }
      volumes:
        - name: example
          configMap: { name: {{ include "skein.name" . }}-example }
{{- end }}
