resources: [prices.yaml]
commonAnnotations:
  argocd.argoproj.io/sync-wave: last
