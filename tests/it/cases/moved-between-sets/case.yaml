title: An Application that moves to another ApplicationSet is generated again after the first one deletes it
applications:
  moved-between-sets: {spec: {source: {path: apps}, destination: {name: in-cluster, namespace: argocd}}}
steps:
- commit: first
- expect:
  - {get: application/moved-between-sets-x, path: .status.sync.status, is: Synced}
  - {get: application/moved-between-sets-x, path: .metadata.labels.maker, is: a}
- commit: second
- expect:
  - {get: application/moved-between-sets-x, path: .metadata.labels.maker, is: b}
  - {get: application/moved-between-sets-x, path: .status.sync.status, is: Synced}
