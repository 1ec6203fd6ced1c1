apiVersion: v1
kind: ConfigMap
metadata:
  name: prices
  annotations:
    argocd.argoproj.io/sync-options: Delete=false,Prune=False
