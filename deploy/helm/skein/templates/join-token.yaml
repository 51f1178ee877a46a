{{- $name := include "skein.joinTokenSecretName" . }}
{{- if not (or .Values.existingSecret (lookup "v1" "Secret" .Release.Namespace $name)) }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "skein.labels" . | nindent 4 }}
  annotations:
    # A hook is not part of a revision, so no upgrade, rollback or uninstallation touches a token that was rotated.
    helm.sh/hook: pre-install,pre-upgrade
data:
  join.token: {{ include "skein.newJoinToken" . | b64enc | quote }}
{{- end }}
