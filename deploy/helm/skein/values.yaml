# docs/guide/kubernetes.md explains how to install, connect and scale.

# The number of nodes. Each holds a full replica. There is no quorum, so the number need not be odd. With 0, the fleet is
# stopped and keeps its members.
replicas: 3

image:
  repository: skein
  # The default is the chart's appVersion.
  tag: ''
  pullPolicy: IfNotPresent
  pullSecrets: []

# The agents that get a token, each with its grants, PERMISSIONS[:SPACE[/PREFIX]], and optionally the bytes that it may
# write per hour, such as `allowance=16MiB`. Every node accepts these tokens. The Secret holds each one under the key
# `NAME.token`. Set an agent to null to remove its token.
tokens:
  # For a first try. Agents that share a name can only be revoked and undone together, so give each kind its own.
  # It works only on the tasks named `agent`. With `work` on a whole space, it could report another's payment as made.
  agent: ['read,write,spend', 'work:*/.skein/task/agent/', 'work:*/.skein/task/agent:']
  # Reads metrics, but no entries. The ServiceMonitor uses it.
  prometheus: ['read:prometheus']

# A Secret of your own, with the keys `join.token`, `tokens` and `NAME.token`; `tokens` above is then ignored. Required
# with Argo CD or `helm template`, which cannot read the generated Secrets and would replace the tokens on every run.
existingSecret: ''

tls:
  # A Secret of type kubernetes.io/tls, with which the nodes serve only HTTPS. Without one, tokens travel in the clear.
  # Its certificate must be valid for SERVICE.NAMESPACE.svc. The ServiceMonitor and the example client trust its key
  # `ca.crt`. Setting or changing this value restarts the nodes. Renewing the certificate does not.
  existingSecret: ''

# The public keys that verify signed tokens (JWTs), in PEM or as a JSON Web Key Set: --set-file jwtKeys=issuer.key.pub
# Setting or clearing this value restarts the nodes. Changing the keys does not.
jwtKeys: ''

# Runs the nodes with `skein-agents up`, so that they serve managed agents (docs/guide/managed-agents.md).
managedAgents: false

# Further settings of `skein up`, such as `retentionMs: 2d` (docs/reference/config.md). A change restarts the nodes.
settings: {}
# Further environment variables of the nodes, for settings that are secret.
extraEnv: []
# Host names by which clients reach HTTP, such as that of an Ingress, in addition to those of the Service and the pods.
httpNames: []

persistence:
  size: 8Gi
  # The default is the cluster's default class. Use block storage or a local disk, not NFS.
  storageClass: ''

# A node needs 110 MB when empty. Under load it needs 335 MB, plus 200 MB per million records, plus its open documents
# (docs/reference/operations.md). The request covers a million records.
resources:
  requests: { cpu: 100m, memory: 512Mi }
  limits: { memory: 1Gi }

# The container that forgets pods which a scale-down removed before they could leave the fleet.
janitor:
  resources:
    requests: { cpu: 5m, memory: 64Mi }
    limits: { memory: 128Mi }

# A write is on only one disk until it has replicated, so evict one node at a time.
podDisruptionBudget:
  enabled: true
  maxUnavailable: 1

# How strictly pods are spread over zones and over machines: ScheduleAnyway or DoNotSchedule.
spread:
  zones: ScheduleAnyway
  machines: ScheduleAnyway

networkPolicy:
  enabled: true
  # Who may reach HTTP, as NetworkPolicy peers. The default is every pod in the namespace; each still needs a token.
  httpFrom:
    - podSelector: {}

# Requires the Prometheus operator.
serviceMonitor:
  enabled: false
  interval: 30s
  # The labels by which your Prometheus selects monitors, such as `release: kube-prometheus-stack`.
  labels: {}
  # The NetworkPolicy admits the pods of this namespace to HTTP.
  prometheusNamespace: monitoring
  # Replaces how Prometheus verifies the certificate, if tls.existingSecret has no `ca.crt` or is for another name.
  tlsConfig: {}

# Example agents, which write a record every second with the token `agent`.
examples:
  # Stateless agents that connect to the Service.
  client: { replicas: 0 }
  # Agents that each have a diskless node in their pod.
  sidecar: { replicas: 0 }

serviceAccount:
  annotations: {}
podAnnotations: {}
podLabels: {}
nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ''
clusterDomain: cluster.local
