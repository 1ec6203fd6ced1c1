title: An app-of-apps that contains an ApplicationSet prunes a removed child
applications:
  set-in-parent: {spec: {source: {path: apps}, destination: {name: in-cluster, namespace: argocd}}}
steps:
- commit: first
- expect:
  - {get: application/set-in-parent-one, path: .status.sync.status, is: Synced}
  - {get: application/set-in-parent-gone, path: .status.sync.status, is: Synced}
- commit: second
- expect:
  - {get: application/set-in-parent-gone, is: ""}
- operation: Succeeded
- expect:
  - {get: configmap/here, path: .data.a, is: "1"}
