apiVersion: argoproj.io/v1alpha1
kind: ApplicationSet
metadata: {name: moved-between-sets-b, annotations: {windlass.io/undelete-hold: "0"}}
spec:
  goTemplate: true
  generators:
  - list: {elements: [{name: z}]}
  template:
    metadata: {name: 'moved-between-sets-{{.name}}', labels: {maker: b}}
    spec:
      project: moved-between-sets
      source: {repoURL: $repository, targetRevision: main, path: one}
      destination: {name: $cluster, namespace: 'moved-between-sets-{{.name}}'}
      syncPolicy: {automated: {prune: true}, syncOptions: [CreateNamespace=true]}
