{{- if .Values.serviceMonitor.enabled }}
{{- if not (or .Values.existingSecret .Values.tokens.prometheus) }}
{{- fail "serviceMonitor.enabled requires tokens.prometheus" }}
{{- end }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "skein.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "skein.labels" . | nindent 4 }}
    {{- with .Values.serviceMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  # The supplied alerts expect the job name `skein`, which is the value of this label.
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels: {{- include "skein.selectorLabels" . | nindent 6 }}
      app.kubernetes.io/component: peers
  endpoints:
    - port: http
      interval: {{ .Values.serviceMonitor.interval }}
      authorization:
        credentials: { name: {{ include "skein.secretName" . }}, key: prometheus.token }
      {{- with .Values.tls.existingSecret }}
      scheme: https
      {{- /* Prometheus dials the address of each pod, which no certificate names. */}}
      {{- $default := dict "serverName" (include "skein.host" $) "ca" (dict "secret" (dict "name" . "key" "ca.crt")) }}
      tlsConfig: {{ $.Values.serviceMonitor.tlsConfig | default $default | toJson }}
      {{- end }}
{{- end }}
