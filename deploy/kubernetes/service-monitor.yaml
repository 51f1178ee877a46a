# Makes the Prometheus operator scrape the nodes of skein.yaml. The job is named `skein`, after their Service.
# docs/reference/metrics.md explains how to create the secret that holds the token.
#
# If your operator selects monitors by a release label, as many do, add that label under `metadata`.
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: skein
  labels: { app.kubernetes.io/name: skein }
spec:
  selector:
    matchLabels: { app.kubernetes.io/name: skein }
  endpoints:
    - { port: http, authorization: { credentials: { name: skein-metrics, key: token } } }
