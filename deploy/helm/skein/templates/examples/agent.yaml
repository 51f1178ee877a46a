{{- if or .Values.examples.client.replicas .Values.examples.sidecar.replicas }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "skein.name" . }}-example
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "skein.labels" . | nindent 4 }}
data:
  agent.mjs: |
    {{- .Files.Get "files/agent.mjs" | nindent 4 }}
{{- end }}
