apiVersion: argoproj.io/v1alpha1
kind: Application
metadata:
  name: shop
  namespace: argocd
  annotations:
    windlass.io/depends-on: operator, crds
spec:
  project: team
  source: {repoURL: https://git.example.com/fleet, path: shop}
  destination: {name: east, namespace: shop}
---
apiVersion: argoproj.io/v1alpha1
kind: Application
metadata:
  name: operator
  namespace: argocd
spec:
  project: closed
  source: {repoURL: https://git.example.com/fleet, path: operator}
  destination: {name: east, namespace: operator}
---
apiVersion: argoproj.io/v1alpha1
kind: Application
metadata:
  name: crds
  namespace: argocd
spec:
  project: open
  source: {repoURL: https://git.example.com/fleet, path: crds}
  destination: {name: east, namespace: crds}
---
apiVersion: argoproj.io/v1alpha1
kind: AppProject
metadata:
  name: closed
  namespace: argocd
spec:
  sourceRepos: ["*"]
---
apiVersion: argoproj.io/v1alpha1
kind: AppProject
metadata:
  name: open
  namespace: argocd
  annotations:
    windlass.io/allow-dependants: te*
spec:
  sourceRepos: ["*"]
