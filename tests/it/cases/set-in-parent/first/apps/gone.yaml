apiVersion: argoproj.io/v1alpha1
kind: Application
metadata: {name: set-in-parent-gone}
spec:
  project: set-in-parent
  source: {repoURL: $repository, targetRevision: main, path: one}
  destination: {name: $cluster, namespace: set-in-parent-gone}
  syncPolicy: {automated: {prune: true}, syncOptions: [CreateNamespace=true]}
