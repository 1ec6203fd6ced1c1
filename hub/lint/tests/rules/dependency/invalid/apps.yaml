apiVersion: argoproj.io/v1alpha1
kind: Application
metadata:
  name: shop
  namespace: argocd
  annotations:
    windlass.io/depends-on: operator, tier=infra
spec:
  project: default
  source: {repoURL: https://git.example.com/fleet, path: shop}
  destination: {name: east, namespace: shop}
---
apiVersion: argoproj.io/v1alpha1
kind: Application
metadata:
  name: operator
  namespace: argocd
spec:
  project: default
  source: {repoURL: https://git.example.com/fleet, path: operator}
  destination: {name: east, namespace: operator}
