title: An app-of-apps prunes its last child when that child is removed from Git
applications:
  emptied-parent:
    spec: {source: {path: apps}, destination: {name: in-cluster, namespace: argocd}, syncPolicy: {automated: null}}
steps:
- commit: first
- windlass: [app, sync, emptied-parent]
- expect:
  - {get: application/emptied-parent-kid, path: .status.sync.status, is: Synced}
- commit: second
- windlass: [app, sync, emptied-parent, --prune]
- expect:
  - {get: application/emptied-parent-kid, is: ""}
