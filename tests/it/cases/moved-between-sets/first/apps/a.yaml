apiVersion: argoproj.io/v1alpha1
kind: ApplicationSet
metadata: {name: moved-between-sets-a, annotations: {windlass.io/undelete-hold: "0"}}
spec:
  goTemplate: true
  generators:
  - list: {elements: [{name: x}, {name: y}]}
  template:
    metadata: {name: 'moved-between-sets-{{.name}}', labels: {maker: a}}
    spec:
      project: moved-between-sets
      source: {repoURL: $repository, targetRevision: main, path: one}
      destination: {name: $cluster, namespace: 'moved-between-sets-{{.name}}'}
      syncPolicy: {automated: {prune: true}, syncOptions: [CreateNamespace=true]}
