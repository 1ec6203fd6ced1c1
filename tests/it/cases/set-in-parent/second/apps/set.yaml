apiVersion: argoproj.io/v1alpha1
kind: ApplicationSet
metadata: {name: set-in-parent}
spec:
  goTemplate: true
  generators:
  - list: {elements: [{name: one}]}
  template:
    metadata: {name: 'set-in-parent-{{.name}}'}
    spec:
      project: set-in-parent
      source: {repoURL: $repository, targetRevision: main, path: '{{.name}}'}
      destination: {name: $cluster, namespace: set-in-parent}
      syncPolicy: {automated: {prune: true}, syncOptions: [CreateNamespace=true]}
