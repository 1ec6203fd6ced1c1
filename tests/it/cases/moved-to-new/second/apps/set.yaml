apiVersion: argoproj.io/v1alpha1
kind: ApplicationSet
metadata: {name: moved-to-new}
spec:
  goTemplate: true
  generators:
  - git: {repoURL: $repository, revision: main, directories: [{path: folders/*}]}
  template:
    metadata: {name: 'moved-to-new-{{.path.basename}}'}
    spec:
      project: moved-to-new
      source: {repoURL: $repository, targetRevision: main, path: '{{.path.path}}'}
      destination: {name: $cluster, namespace: moved-to-new}
      syncPolicy: {automated: {prune: true}, syncOptions: [CreateNamespace=true]}
