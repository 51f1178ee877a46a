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
            - { name: SKEIN_NODE, value: '{{ include "skein.url" . }}' }
            {{- if .Values.tls.existingSecret }}
            - { name: NODE_EXTRA_CA_CERTS, value: /etc/skein/ca/ca.crt }
            {{- end }}
            - name: SKEIN_TOKEN
              valueFrom: { secretKeyRef: { name: {{ include "skein.secretName" . }}, key: agent.token } }
          resources:
            requests: { cpu: 10m, memory: 96Mi }
          volumeMounts:
            - { name: example, mountPath: /usr/lib/skein/example, readOnly: true }
            {{- if .Values.tls.existingSecret }}
            - { name: ca, mountPath: /etc/skein/ca, readOnly: true }
            {{- end }}
      volumes:
        - name: example
          configMap: { name: {{ include "skein.name" . }}-example }
        {{- with .Values.tls.existingSecret }}
        # Only the authority's certificate: an agent must not get the nodes' private key.
        - name: ca
          secret: { secretName: {{ . | quote }}, items: [{ key: ca.crt, path: ca.crt }] }
        {{- end }}
{{- end }}
