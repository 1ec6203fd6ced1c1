# Lets the Prometheus Operator scrape the hubs. Set `listen_metrics = "0.0.0.0:8082"` on every hub, and replace the
# example addresses below with the addresses of your hubs. If the hubs run in Pods, give the Service a selector and delete
# the Endpoints.
#
# The Service's name becomes the `job` label. The alerts expect it to end in `windlass-hub`, and published Argo CD rules
# expect it to start with `argocd`.
apiVersion: v1
kind: Service
metadata:
  name: argocd-windlass-hub
  labels:
    # The label that ServiceMonitors for Argo CD's application controller select.
    app.kubernetes.io/name: argocd-metrics
    app.kubernetes.io/part-of: windlass
spec:
  clusterIP: None
  ports:
    - name: metrics
      port: 8082
---
# The Prometheus Operator discovers targets from Endpoints by default. Kubernetes copies them to an EndpointSlice.
apiVersion: v1
kind: Endpoints
metadata:
  name: argocd-windlass-hub
  labels:
    app.kubernetes.io/name: argocd-metrics
    app.kubernetes.io/part-of: windlass
subsets:
  - addresses:
      - ip: 192.0.2.1
      - ip: 192.0.2.2
      - ip: 192.0.2.3
    ports:
      - name: metrics
        port: 8082
---
# Delete this ServiceMonitor if one for Argo CD already selects the Service, because each hub must be scraped only once.
# It does not set `honorLabels`, because published Argo CD dashboards expect the label `exported_namespace`.
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: windlass-hub
  labels:
    app.kubernetes.io/part-of: windlass
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: argocd-metrics
      app.kubernetes.io/part-of: windlass
  endpoints:
    - port: metrics
      interval: 30s
