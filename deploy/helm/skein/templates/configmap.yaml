apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "skein.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "skein.labels" . | nindent 4 }}
data:
  skein.json: {{ .Values.settings | default dict | toJson | quote }}
  {{- with .Values.jwtKeys }}
  jwt-keys: {{ . | quote }}
  {{- end }}
  membership.mjs: |
    {{- .Files.Get "files/membership.mjs" | nindent 4 }}
