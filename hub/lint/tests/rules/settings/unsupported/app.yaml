apiVersion: argoproj.io/v1alpha1
kind: Application
metadata:
  name: shop
  namespace: argocd
  annotations:
    argocd.argoproj.io/manifest-generate-paths: .
spec:
  project: team
  source:
    repoURL: https://git.example.com/fleet.git
    path: web
  destination: {name: one, namespace: shop}
