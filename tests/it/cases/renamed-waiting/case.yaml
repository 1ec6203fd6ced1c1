title: A renamed child Application is deleted once its replacement has taken over, even if that never becomes healthy
applications:
  renamed-waiting: {spec: {source: {path: apps}, destination: {name: in-cluster, namespace: argocd}}}
steps:
- commit: first
- remember:
    claim: {get: persistentvolumeclaim/ledger, path: .metadata.uid}
- expect:
  - {get: application/renamed-waiting-old, path: .status.sync.status, is: Synced}
  - {get: application/renamed-waiting-old, path: .status.health.status, is: Progressing}
- commit: second
- expect:
  - {get: application/renamed-waiting-old, is: ""}
  - {get: persistentvolumeclaim/ledger, path: ".metadata.labels['windlass.io/owner']", is: renamed-waiting-new}
  - {get: persistentvolumeclaim/ledger, path: .metadata.uid, is: $claim}
  - {get: application/renamed-waiting, path: .status.operationState.phase, is: Succeeded}
