apiVersion: windlass.io/v1alpha1
kind: RolloutPolicy
metadata: {name: careful, namespace: argocd}
spec:
  steps:
    - {name: staging, applications: {matchLabels: {env: staging}}}
    - {name: production, approval: true}
