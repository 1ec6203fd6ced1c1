apiVersion: argoproj.io/v1alpha1
kind: ApplicationSet
metadata:
  name: live
  annotations:
    windlass.io/rollout-policy: careful
spec:
  generators: [{list: {elements: [{env: production}]}}]
  template:
    metadata: {name: "live-{{env}}", labels: {env: "{{env}}"}}
    spec:
      project: live
      source: {repoURL: https://git.example.com/fleet.git, path: shop}
      destination: {name: "{{env}}", namespace: shop}
---
apiVersion: argoproj.io/v1alpha1
kind: ApplicationSet
metadata:
  name: test
  annotations:
    windlass.io/rollout-policy: careful
spec:
  generators: [{list: {elements: [{env: staging}]}}]
  template:
    metadata: {name: "test-{{env}}", labels: {env: "{{env}}"}}
    spec:
      project: default
      source: {repoURL: https://git.example.com/fleet.git, path: shop}
      destination: {name: "{{env}}", namespace: shop}
