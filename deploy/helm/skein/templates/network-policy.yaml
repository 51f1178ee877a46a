{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "skein.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "skein.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "skein.selectorLabels" . | nindent 6 }}
  # Egress stays open: nodes call DNS, the Kubernetes API, and any arbiter or webhook that you configure.
  policyTypes: [Ingress]
  ingress:
    - ports: [{ port: 7400 }]
      from:
        - podSelector:
            matchLabels: {{- include "skein.selectorLabels" . | nindent 14 }}
        # Pods that run a node of their own, such as a sidecar.
        - podSelector:
            matchLabels: { {{ include "skein.name" . }}-member: 'true' }
    {{- /* A rule with an empty list of sources would admit everyone, so it is omitted. */}}
    {{- with .Values.networkPolicy.httpFrom }}
    - ports: [{ port: 7401 }]
      from: {{- toYaml . | nindent 8 }}
    {{- end }}
    {{- if .Values.serviceMonitor.enabled }}
    - ports: [{ port: 7401 }]
      from:
        - namespaceSelector:
            matchLabels: { kubernetes.io/metadata.name: {{ .Values.serviceMonitor.prometheusNamespace | quote }} }
    {{- end }}
{{- end }}
