apiVersion: argoproj.io/v1alpha1
kind: Application
metadata:
  name: shop
  namespace: argocd
  annotations:
    windlass.io/depends-on: operator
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
  annotations:
    windlass.io/depends-on: shop
spec:
  project: default
  source: {repoURL: https://git.example.com/fleet, path: operator}
  destination: {name: east, namespace: operator}
---
apiVersion: argoproj.io/v1alpha1
kind: Application
metadata:
  name: blog
  namespace: argocd
  annotations:
    windlass.io/depends-on: shop
spec:
  project: default
  source: {repoURL: https://git.example.com/fleet, path: blog}
  destination: {name: east, namespace: blog}
