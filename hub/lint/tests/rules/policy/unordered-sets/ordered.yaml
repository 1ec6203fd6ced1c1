apiVersion: argoproj.io/v1alpha1
kind: AppProject
metadata:
  name: blog
  annotations: {windlass.io/rollout-policy: blog}
spec: {sourceRepos: ["*"]}
---
apiVersion: argoproj.io/v1alpha1
kind: ApplicationSet
metadata:
  name: blog-live
spec:
  generators: [{list: {elements: [{env: production}]}}]
  template:
    metadata: {name: "blog-live-{{env}}", labels: {env: "{{env}}"}}
    spec:
      project: blog
      source: {repoURL: https://git.example.com/fleet.git, path: shop}
      destination: {name: "{{env}}", namespace: shop}
---
apiVersion: argoproj.io/v1alpha1
kind: ApplicationSet
metadata:
  name: blog-test
spec:
  generators: [{list: {elements: [{env: staging}]}}]
  template:
    metadata: {name: "blog-test-{{env}}", labels: {env: "{{env}}"}}
    spec:
      project: blog
      source: {repoURL: https://git.example.com/fleet.git, path: shop}
      destination: {name: "{{env}}", namespace: shop}
---
apiVersion: windlass.io/v1alpha1
kind: RolloutPolicy
metadata: {name: blog, namespace: argocd}
spec:
  steps:
    - {name: staging, applications: {matchLabels: {env: staging}}}
    - {name: production, approval: true}
