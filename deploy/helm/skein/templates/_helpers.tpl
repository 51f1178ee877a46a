{{/* The name of the StatefulSet and the Service. Pod names and labels add suffixes, and must fit in 63 characters. */}}
{{- define "skein.name" -}}
{{- ternary .Release.Name (printf "%s-skein" .Release.Name) (contains "skein" .Release.Name) | trunc 46 | trimSuffix "-" -}}
{{- end }}

{{- define "skein.secretName" -}}
{{- .Values.existingSecret | default (include "skein.name" .) -}}
{{- end }}

{{- define "skein.joinTokenSecretName" -}}
{{- .Values.existingSecret | default (printf "%s-join-token" (include "skein.name" .)) -}}
{{- end }}

{{/* The name by which clients reach the Service, and for which a certificate must be valid. */}}
{{- define "skein.host" -}}
{{- include "skein.name" . }}.{{ .Release.Namespace }}.svc
{{- end }}

{{- define "skein.scheme" -}}
{{- if .Values.tls.existingSecret }}https{{ else }}http{{ end -}}
{{- end }}

{{- define "skein.url" -}}
{{- include "skein.scheme" . }}://{{ include "skein.host" . }}:7401
{{- end }}

{{/* The DNS name of the headless Service, which resolves to every node. */}}
{{- define "skein.peersHost" -}}
{{- include "skein.name" . }}-peers.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain -}}
{{- end }}

{{- define "skein.selectorLabels" -}}
app.kubernetes.io/name: skein
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "skein.labels" -}}
{{ include "skein.selectorLabels" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version | replace "+" "_" }}
{{- end }}

{{/* Pod and container fields that satisfy the `restricted` Pod Security Standard. */}}
{{- define "skein.pod" -}}
# Otherwise a Service named `skein` would add variables that look like settings.
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  # Otherwise every start would make the node's private files readable by the group.
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ . | quote }}
  {{- end }}
{{- end }}
{{- end }}

{{- define "skein.container" -}}
image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
{{- end }}

{{/* The variables and the volume with which any node, including a sidecar, joins the fleet and checks tokens. */}}
{{- define "skein.memberEnv" -}}
- { name: SKEIN_JOIN, value: 'dns:{{ include "skein.peersHost" . }}:7400' }
- { name: SKEIN_JOIN_TOKEN_FILE, value: /etc/skein/secrets/join.token }
- { name: SKEIN_TOKEN_FILE, value: /etc/skein/secrets/tokens }
# Kubernetes 1.35 and later copy this label from the machine to the pod. Without it, the node has no zone.
- name: SKEIN_ZONE
  valueFrom: { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" } }
{{- end }}

{{- define "skein.secretsVolume" -}}
- name: secrets
  projected:
    defaultMode: 0440
    sources:
      - secret: { name: {{ include "skein.joinTokenSecretName" . }}, items: [{ key: join.token, path: join.token }] }
      - secret: { name: {{ include "skein.secretName" . }}, items: [{ key: tokens, path: tokens }] }
{{- end }}

{{/* Encodes bytes as unpadded base64url. */}}
{{- define "skein.base64url" -}}
{{- b64enc . | replace "+" "-" | replace "/" "_" | replace "=" "" -}}
{{- end }}

{{/*
A new join token, as from `skein join-token new`: 32 random bytes, then the first 4 bytes of the SHA-256 of the prefix
and those bytes. Helm cannot decode hexadecimal, so the checksum is percent-encoded and decoded as the path of a URL.
*/}}
{{- define "skein.newJoinToken" -}}
{{- $secret := randBytes 32 | b64dec -}}
{{- $hex := print "skj1_" $secret | sha256sum | trunc 8 -}}
{{- $checksum := (regexReplaceAll ".." $hex "%${0}" | print "/x" | urlParse).path | trimPrefix "/x" -}}
skj1_{{ include "skein.base64url" (print $secret $checksum) }}
{{- end }}
