apiVersion: v2
name: skein
description: Replicated state for agent fleets, as a StatefulSet of Skein nodes.
type: application
version: 0.12.0
appVersion: 0.12.0
# The sidecar example is a native sidecar container.
kubeVersion: '>=1.29.0-0'
keywords: [crdt, replication, agents]
