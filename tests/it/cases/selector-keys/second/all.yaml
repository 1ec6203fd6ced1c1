apiVersion: v1
kind: Service
metadata: {name: web, labels: {version: "2"}}
spec: {type: ClusterIP, selector: {app: web, tier: front}, ports: [{port: 80}]}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: selector-keys, labels: {version: "2"}}
webhooks:
- name: check.example.com
  admissionReviewVersions: [v1]
  sideEffects: None
  clientConfig: {service: {name: web, namespace: selector-keys}}
  namespaceSelector: {matchLabels: {checked: "yes"}}
