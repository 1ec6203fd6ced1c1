apiVersion: argoproj.io/v1alpha1
kind: Application
metadata: {name: removed-child-web, namespace: argocd, finalizers: [resources-finalizer.argocd.argoproj.io]}
spec:
  project: removed-child
  source: {repoURL: $repository, path: web, targetRevision: main}
  destination: {name: $cluster, namespace: removed-child}
  syncPolicy: {automated: {prune: true}, syncOptions: [CreateNamespace=true]}
