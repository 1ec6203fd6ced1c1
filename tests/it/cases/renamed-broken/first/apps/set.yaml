apiVersion: argoproj.io/v1alpha1
kind: ApplicationSet
metadata:
  name: renamed-broken
  annotations: {windlass.io/undelete-hold: "0", windlass.io/deletion-budget: unlimited}
spec:
  goTemplate: true
  generators:
  - git: {repoURL: $repository, revision: main, directories: [{path: folders/*}]}
  template:
    metadata:
      name: 'renamed-broken-{{.path.basename}}'
      finalizers: [resources-finalizer.argocd.argoproj.io]
    spec:
      project: renamed-broken
      source: {repoURL: $repository, targetRevision: main, path: '{{.path.path}}'}
      destination: {name: $cluster, namespace: renamed-broken}
      syncPolicy: {automated: {prune: true}, syncOptions: [CreateNamespace=true]}
