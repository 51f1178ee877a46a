apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "skein.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "skein.labels" . | nindent 4 }}
  {{- with .Values.serviceAccount.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
---
# A stopping pod reads these to tell a restart from its removal (files/membership.mjs).
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "skein.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "skein.labels" . | nindent 4 }}
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [{{ include "skein.name" . }}]
    verbs: [get]
  - apiGroups: ['']
    resources: [persistentvolumeclaims]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ include "skein.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "skein.labels" . | nindent 4 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ include "skein.name" . }} }
subjects:
  - { kind: ServiceAccount, name: {{ include "skein.name" . }}, namespace: {{ .Release.Namespace | quote }} }
