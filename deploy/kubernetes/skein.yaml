# A fleet of three nodes. First build the image, push it to your registry and set its name below. Then create the
# secret that holds the fleet key:
#
#   npm run release -- --dry-run
#   docker build -f deploy/Dockerfile -t registry.example/skein:0.4.0 release && docker push registry.example/skein:0.4.0
#   skein key new fleet.key && kubectl create secret generic skein-fleet-key --from-file=fleet.key
#   kubectl apply -f deploy/kubernetes/skein.yaml
#
# Agents run in a node's pod and reach it over loopback; docs/reference/security.md explains how to expose HTTP.
#
# Prometheus needs HTTP exposed beyond the pod, and a token: see docs/reference/metrics.md.
apiVersion: v1
kind: Service
metadata:
  name: skein
  labels: { app.kubernetes.io/name: skein }
spec:
  # Headless: the name resolves to every pod, ready or not, and nodes use it for discovery.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app.kubernetes.io/name: skein }
  ports:
    - { name: peers, port: 7400, targetPort: peers }
    - { name: http, port: 7401, targetPort: http }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: skein
spec:
  # A durable write is on only one disk until it has replicated, so evict at most one node at a time.
  maxUnavailable: 1
  selector:
    matchLabels: { app.kubernetes.io/name: skein }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: skein
spec:
  serviceName: skein
  replicas: 3
  # No node waits for another to start.
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app.kubernetes.io/name: skein }
  template:
    metadata:
      labels: { app.kubernetes.io/name: skein }
    spec:
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: { app.kubernetes.io/name: skein }
      containers:
        - name: skein
          image: registry.example/skein:0.4.0
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: POD_NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            - { name: SKEIN_LISTEN, value: '0.0.0.0:7400' }
            - { name: SKEIN_ADVERTISE, value: 'ws://$(POD_NAME).skein.$(POD_NAMESPACE).svc:7400' }
            - { name: SKEIN_JOIN, value: 'dns:skein.$(POD_NAMESPACE).svc:7400' }
            - { name: SKEIN_FLEET_KEY_FILE, value: /etc/skein/fleet.key }
          ports:
            - { name: peers, containerPort: 7400 }
            - { name: http, containerPort: 7401 }
          # The probes run inside the pod and use the Unix socket, because HTTP is loopback-only or requires tokens.
          startupProbe:
            exec: { command: [node, /app/bin/probe.js, /healthz] }
            periodSeconds: 2
            failureThreshold: 60
            timeoutSeconds: 5
          livenessProbe:
            exec: { command: [node, /app/bin/probe.js, /healthz] }
            periodSeconds: 20
            timeoutSeconds: 10
          readinessProbe:
            # Ready: the node accepts writes, and is missing at most this many known changes.
            exec: { command: [node, /app/bin/probe.js, '/readyz?gaps=100000'] }
            periodSeconds: 10
            timeoutSeconds: 10
          resources:
            requests: { cpu: 100m, memory: 256Mi }
            limits: { memory: 1Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: fleet-key, mountPath: /etc/skein, readOnly: true }
            - { name: tmp, mountPath: /tmp }
      volumes:
        - name: fleet-key
          secret: { secretName: skein-fleet-key, defaultMode: 0440 }
        - name: tmp
          emptyDir: { sizeLimit: 16Mi }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: 8Gi } }
