{{- $name := include "skein.name" . }}
{{- $namespace := .Release.Namespace }}
{{- $scheme := include "skein.scheme" . | upper }}
{{- $httpNames := .Values.httpNames | default list }}
{{- range $host := list $name (printf "$(SKEIN_NAME).%s-peers" $name) }}
{{- $httpNames = concat $httpNames (list $host (printf "%s.%s" $host $namespace) (printf "%s.%s.svc" $host $namespace)) }}
{{- $httpNames = append $httpNames (printf "%s.%s.svc.%s" $host $namespace $.Values.clusterDomain) }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ $namespace | quote }}
  labels: {{- include "skein.labels" . | nindent 4 }}
spec:
  serviceName: {{ $name }}-peers
  replicas: {{ .Values.replicas }}
  # No node waits for another to start, and several may leave at once. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "skein.selectorLabels" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "skein.selectorLabels" . | nindent 8 }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations:
        kubectl.kubernetes.io/default-container: skein
        checksum/config: {{ print (toJson .Values.settings) (.Files.Get "files/membership.mjs") | sha256sum | quote }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- include "skein.pod" . | nindent 6 }}
      serviceAccountName: {{ $name }}
      # At most 20 s to ask the API server, twice 30 s to leave the fleet, and 15 s to shut down.
      terminationGracePeriodSeconds: 100
      topologySpreadConstraints:
        {{- range $key, $policy := dict "topology.kubernetes.io/zone" .Values.spread.zones "kubernetes.io/hostname" .Values.spread.machines }}
        - topologyKey: {{ $key }}
          maxSkew: 1
          whenUnsatisfiable: {{ $policy }}
          labelSelector:
            matchLabels: {{- include "skein.selectorLabels" $ | nindent 14 }}
        {{- end }}
      {{- range $field := list "nodeSelector" "tolerations" "affinity" "priorityClassName" }}
      {{- with get $.Values $field }}
      {{ $field }}: {{ toJson . }}
      {{- end }}
      {{- end }}
      containers:
        - name: skein
          {{- include "skein.container" . | nindent 10 }}
          {{- if .Values.managedAgents }}
          command: [skein-agents, up, --json]
          {{- end }}
          env:
            - name: SKEIN_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            # A pod that starts with a new volume makes its peers forget the node that had the old one.
            - { name: SKEIN_UNIQUE_NAME, value: 'on' }
            - { name: SKEIN_CONFIG, value: /etc/skein/config/skein.json }
            - { name: SKEIN_LISTEN, value: '0.0.0.0:7400' }
            - { name: SKEIN_ADVERTISE, value: 'ws://$(SKEIN_NAME).{{ include "skein.peersHost" . }}:7400' }
            - { name: SKEIN_HTTP, value: '0.0.0.0:7401' }
            - { name: SKEIN_HTTP_NAMES, value: {{ join "," $httpNames | quote }} }
            {{- if .Values.tls.existingSecret }}
            - { name: SKEIN_HTTP_CERT, value: /etc/skein/tls/tls.crt }
            - { name: SKEIN_HTTP_KEY, value: /etc/skein/tls/tls.key }
            {{- end }}
            {{- include "skein.memberEnv" . | nindent 12 }}
            {{- if .Values.jwtKeys }}
            - { name: SKEIN_JWT_KEYS, value: /etc/skein/config/jwt-keys }
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - { name: peers, containerPort: 7400 }
            - { name: http, containerPort: 7401 }
          lifecycle:
            preStop:
              exec: { command: [node, /etc/skein/config/membership.mjs, pre-stop] }
          startupProbe:
            httpGet: { scheme: {{ $scheme }}, port: http, path: /healthz }
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 150
          livenessProbe:
            httpGet: { scheme: {{ $scheme }}, port: http, path: /healthz }
            periodSeconds: 20
            timeoutSeconds: 10
          readinessProbe:
            # Ready: the node has finished its first catch-up, and is missing at most this many known changes.
            httpGet: { scheme: {{ $scheme }}, port: http, path: '/readyz?gaps=100000' }
            periodSeconds: 5
            timeoutSeconds: 5
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: config, mountPath: /etc/skein/config, readOnly: true }
            - { name: secrets, mountPath: /etc/skein/secrets, readOnly: true }
            {{- if .Values.tls.existingSecret }}
            - { name: tls, mountPath: /etc/skein/tls, readOnly: true }
            {{- end }}
            - { name: tmp, mountPath: /tmp }
        - name: janitor
          {{- include "skein.container" . | nindent 10 }}
          command: [node, /etc/skein/config/membership.mjs, janitor]
          env:
            - name: SKEIN_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
          resources: {{- toYaml .Values.janitor.resources | nindent 12 }}
          volumeMounts:
            # For the node's socket.
            - { name: data, mountPath: /data }
            - { name: config, mountPath: /etc/skein/config, readOnly: true }
      volumes:
        - name: config
          configMap: { name: {{ $name }} }
        {{- include "skein.secretsVolume" . | nindent 8 }}
        {{- with .Values.tls.existingSecret }}
        - name: tls
          secret: { secretName: {{ . | quote }}, defaultMode: 0440 }
        {{- end }}
        # In memory, a write beyond the limit fails. On disk it would succeed, and the kubelet would evict the pod.
        - name: tmp
          emptyDir: { sizeLimit: 64Mi, medium: Memory }
  # Volumes outlive their pods, even after a scale-down: if a node could not leave, its volume may hold the only copy of
  # its last writes.
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources: { requests: { storage: {{ .Values.persistence.size }} } }
