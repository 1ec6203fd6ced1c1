title: A parent stays Synced while the deletion of its child waits for a broken Application
applications:
  removed-child: {spec: {source: {path: apps}, destination: {name: in-cluster, namespace: argocd}}}
steps:
- commit: first
- expect:
  - {get: application/removed-child-typo, path: '.status.conditions[*].type', contains: ComparisonError}
  - {get: application/removed-child-db, path: .status.sync.status, is: Synced}
- commit: second
- expect:
  - {get: application/removed-child-db, path: '.status.blockers[*].message', contains: removed-child-typo}
  - {get: application/removed-child-db, path: '.status.blockers[*].resources[*].name', contains: ledger}
  - {get: application/removed-child, path: '.status.blockers[*].object.name', contains: removed-child-db}
  - {get: persistentvolumeclaim/ledger, path: .metadata.deletionTimestamp, is: ""}
- windlass: [app, wait, removed-child, --sync]
- windlass: [app, confirm-deletion, removed-child-db, --not-moved]
- expect:
  - {get: application/removed-child-db, is: ""}
  - {get: persistentvolumeclaim/ledger, is: ""}
