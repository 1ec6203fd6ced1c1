apiVersion: v1
kind: Service
metadata: {name: web, labels: {version: "3"}}
spec: {type: ClusterIP, selector: {app: web}, ports: [{port: 80}]}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: selector-keys, labels: {version: "3"}}
webhooks:
- name: check.example.com
  admissionReviewVersions: [v1]
  sideEffects: None
  clientConfig: {service: {name: web, namespace: selector-keys}}
  namespaceSelector: {matchLabels: {checked: "yes"}}
