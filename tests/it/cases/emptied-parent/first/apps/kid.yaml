apiVersion: argoproj.io/v1alpha1
kind: Application
metadata: {name: emptied-parent-kid}
spec:
  project: emptied-parent
  source: {repoURL: $repository, targetRevision: main, path: kid}
  destination: {name: $cluster, namespace: emptied-parent}
  syncPolicy: {automated: {prune: true}, syncOptions: [CreateNamespace=true]}
