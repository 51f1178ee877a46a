{{- if .Values.examples.sidecar.replicas }}
# Agents with a replica in their own pod, which reads locally and keeps working in a partition. The node is diskless,
# so the fleet drops it when the pod ends, and it need not leave.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "skein.name" . }}-sidecar
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "skein.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.examples.sidecar.replicas }}
  selector:
    matchLabels: { app.kubernetes.io/name: skein-sidecar, app.kubernetes.io/instance: {{ .Release.Name | quote }} }
  template:
    metadata:
      labels:
        app.kubernetes.io/name: skein-sidecar
        app.kubernetes.io/instance: {{ .Release.Name | quote }}
        # The NetworkPolicy admits pods with this label to the peer port.
        {{ include "skein.name" . }}-member: 'true'
    spec:
      {{- include "skein.pod" . | nindent 6 }}
      automountServiceAccountToken: false
      # The node waits up to 60 s for its peers to store its last writes.
      terminationGracePeriodSeconds: 90
      initContainers:
        # A native sidecar: it starts before the agent, and stops after it.
        - name: skein
          restartPolicy: Always
          {{- include "skein.container" . | nindent 10 }}
          # `skein run` keeps a node in memory while its command runs.
          args: [run, --http, '127.0.0.1:7401', --, sleep, infinity]
          env:
            - { name: HOME, value: /tmp }
            - { name: SKEIN_NODE, value: 'http://127.0.0.1:7401' }
            {{- include "skein.memberEnv" . | nindent 12 }}
          startupProbe:
            exec: { command: [node, /app/bin/probe.js, /readyz] }
            periodSeconds: 3
            timeoutSeconds: 10
            failureThreshold: 100
          livenessProbe:
            exec: { command: [node, /app/bin/probe.js, /healthz] }
            periodSeconds: 20
            timeoutSeconds: 10
          resources:
            # The node holds all its spaces in memory. Restrict it with SKEIN_SPACES.
            requests: { cpu: 50m, memory: 256Mi }
          volumeMounts:
            - { name: secrets, mountPath: /etc/skein/secrets, readOnly: true }
            - { name: tmp, mountPath: /tmp }
      containers:
        - name: agent
          {{- include "skein.container" . | nindent 10 }}
          command: [node, /usr/lib/skein/example/agent.mjs]
          env:
            - { name: SKEIN_NODE, value: 'http://127.0.0.1:7401' }
            - name: SKEIN_TOKEN
              valueFrom: { secretKeyRef: { name: {{ include "skein.secretName" . }}, key: agent.token } }
          resources:
            requests: { cpu: 10m, memory: 96Mi }
          volumeMounts:
            - { name: example, mountPath: /usr/lib/skein/example, readOnly: true }
      volumes:
        - name: example
          configMap: { name: {{ include "skein.name" . }}-example }
        {{- include "skein.secretsVolume" . | nindent 8 }}
        - name: tmp
          emptyDir: { sizeLimit: 64Mi }
{{- end }}
