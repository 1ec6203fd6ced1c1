apiVersion: argoproj.io/v1alpha1
kind: Application
metadata: {name: renamed-waiting-new, namespace: argocd, finalizers: [resources-finalizer.argocd.argoproj.io]}
spec:
  project: renamed-waiting
  source: {repoURL: $repository, path: shop, targetRevision: main}
  destination: {name: $cluster, namespace: renamed-waiting}
  syncPolicy: {automated: {prune: true}, syncOptions: [CreateNamespace=true]}
