apiVersion: windlass.io/v1alpha1
kind: RolloutPolicy
metadata: {name: careful, namespace: argocd}
spec:
  steps:
    - {name: staging, applications: {matchLabels: {env: staging}}}
    - {name: production, approval: true}
---
apiVersion: argoproj.io/v1alpha1
kind: AppProject
metadata:
  name: live
spec:
  sourceRepos: ["*"]
  destinations: [{server: "*", namespace: "*"}]
