apiVersion: argoproj.io/v1alpha1
kind: Application
metadata: {name: removed-child-typo, namespace: argocd, finalizers: [resources-finalizer.argocd.argoproj.io]}
spec:
  project: removed-child
  source: {repoURL: $repository, path: typo, targetRevision: main}
  destination: {name: $cluster, namespace: removed-child}
  syncPolicy: {automated: {prune: true}, syncOptions: [CreateNamespace=true]}
