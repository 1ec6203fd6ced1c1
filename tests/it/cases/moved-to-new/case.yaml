title: A resource that moves to an Application created by the same commit is not recreated
applications:
  moved-to-new: {spec: {source: {path: apps}, destination: {name: in-cluster, namespace: argocd}}}
steps:
- commit: first
- remember:
    claim: {get: persistentvolumeclaim/ledger, path: .metadata.uid}
- expect:
  - {get: application/moved-to-new-one, path: .status.sync.status, is: Synced}
- commit: second
- expect:
  - {get: persistentvolumeclaim/ledger, path: ".metadata.labels['windlass.io/owner']", is: moved-to-new-new}
  - {get: configmap/here, path: .data.a, is: "2"}
- lasting:
    seconds: 4
    expect:
    - {get: persistentvolumeclaim/ledger, path: .metadata.uid, is: $claim}
