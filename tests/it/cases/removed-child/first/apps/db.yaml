apiVersion: argoproj.io/v1alpha1
kind: Application
metadata: {name: removed-child-db, namespace: argocd, finalizers: [resources-finalizer.argocd.argoproj.io]}
spec:
  project: removed-child
  source: {repoURL: $repository, path: db, targetRevision: main}
  destination: {name: $cluster, namespace: removed-child}
  syncPolicy: {automated: {prune: true}, syncOptions: [CreateNamespace=true]}
