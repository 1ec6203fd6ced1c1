# The objects of the hub whose fields are edited. The test replaces GIT with the URL of its Git server.
# An edit changes the last digit of a string, so each URL needs a digit after its port.
apiVersion: argoproj.io/v1alpha1
kind: Application
metadata:
  labels: {version: "1.1"}
  annotations: {example.org/size: 1Gi}
spec:
  project: default
  destination: {name: absent, namespace: shop}
  revisionHistoryLimit: 3
  source:
    repoURL: GIT/shop1.git
    targetRevision: "1.1"
    path: chart
    helm:
      valueFiles: [base.yaml, production.yaml]
      parameters: [{name: tag, value: "1.1", forceString: true}, {name: debug}]
      valuesObject: {ingress: {enabled: true}, replicas: 2, resources: {limits: {memory: 1Gi}}}
  syncPolicy:
    automated: {prune: true}
    syncOptions: [CreateNamespace=true]
  ignoreDifferences: [{kind: Deployment, jsonPointers: [/spec/replicas]}]
---
apiVersion: argoproj.io/v1alpha1
kind: ApplicationSet
spec:
  goTemplate: true
  generators:
  - clusters: {selector: {matchLabels: {ring: none}}, values: {version: "1.1"}}
  - list: {elements: []}
  template:
    metadata: {name: "unused-{{.name}}"}
    spec: {project: default, destination: {name: absent}, source: {repoURL: GIT/shop1.git}}
---
apiVersion: argoproj.io/v1alpha1
kind: AppProject
spec:
  sourceRepos: ["!GIT/shop1.git", "*"]
  destinations: [{name: east, namespace: shop}]
  orphanedResources: {warn: true}
  syncWindows: [{kind: deny, schedule: 0 1 * * *, duration: 1h, applications: [shop], manualSync: true}]
---
apiVersion: windlass.io/v1alpha1
kind: RolloutPolicy
spec:
  approval: true
  steps:
  - {name: canary, take: 1, approval: false, checks: [{name: errors, query: errors, max: "1.1"}]}
  - {name: fleet, soak: 1h, maxFailures: 1}
---
apiVersion: v1
kind: Secret
metadata:
  labels: {argocd.argoproj.io/secret-type: repository}
data: {password: c2VjcmV0}
stringData: {url: GIT/private1.git, username: "1.1"}
