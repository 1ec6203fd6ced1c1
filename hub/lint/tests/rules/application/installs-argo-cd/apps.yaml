apiVersion: argoproj.io/v1alpha1
kind: Application
metadata: {name: self, namespace: argocd}
spec:
  project: default
  source: {repoURL: https://git.example.com/gitops.git, path: argocd}
  destination: {server: https://kubernetes.default.svc, namespace: argocd}
---
apiVersion: argoproj.io/v1alpha1
kind: Application
metadata: {name: chart, namespace: argocd}
spec:
  project: default
  source: {repoURL: https://charts.example.com, chart: argo-cd, targetRevision: 9.0.0}
  destination: {server: https://kubernetes.default.svc, namespace: argocd}
