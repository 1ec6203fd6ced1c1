apiVersion: argoproj.io/v1alpha1
kind: ApplicationSet
metadata:
  name: shop
  annotations:
    windlass.io/rollout-policy: careful
spec:
  generators: [{list: {elements: [{env: stage}, {env: production}]}}]
  template:
    metadata: {name: "shop-{{env}}", labels: {env: "{{env}}"}}
    spec:
      project: default
      source: {repoURL: https://git.example.com/fleet.git, path: shop}
      destination: {name: "{{env}}", namespace: shop}
---
apiVersion: argoproj.io/v1alpha1
kind: ApplicationSet
metadata:
  name: blog
  annotations:
    windlass.io/rollout-policy: careful
spec:
  generators: [{list: {elements: [{env: staging}, {env: production}]}}]
  template:
    metadata: {name: "blog-{{env}}", labels: {env: "{{env}}"}}
    spec:
      project: default
      source: {repoURL: https://git.example.com/fleet.git, path: shop}
      destination: {name: "{{env}}", namespace: shop}
