# Lets the Prometheus Operator of a managed cluster scrape that cluster's agent. Enable the agent's listener first:
#
#   kubectl set env -n windlass-system deployment/windlass-agent WINDLASS_AGENT_LISTEN_METRICS=0.0.0.0:8082
#
# The Service's name becomes the `job` label, which the alerts use.
apiVersion: v1
kind: Service
metadata:
  name: windlass-agent
  namespace: windlass-system
  labels:
    app.kubernetes.io/name: windlass-agent
    app.kubernetes.io/part-of: windlass
spec:
  clusterIP: None
  # An agent that has never reached a hub is not Ready, and its metrics show that.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: windlass-agent
  ports:
    - name: metrics
      port: 8082
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: windlass-agent
  namespace: windlass-system
  labels:
    app.kubernetes.io/part-of: windlass
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: windlass-agent
  endpoints:
    - port: metrics
      interval: 30s
