title: A resource that moves between Applications in one commit is not recreated, even if its new Application syncs manually
applications:
  moved: {spec: {source: {path: one}}}
  moved-there: {spec: {source: {path: two}}}
  moved-by-hand: {spec: {source: {path: three}, syncPolicy: {automated: null}}}
steps:
- commit: first
- expect:
  - {get: configmap/stock, path: .data.a, is: "1"}
- remember:
    claim: {get: persistentvolumeclaim/ledger, path: .metadata.uid}
    map: {get: configmap/stock, path: .metadata.uid}
- commit: second
- expect:
  - {get: persistentvolumeclaim/ledger, path: ".metadata.labels['windlass.io/owner']", is: moved-there}
  - {get: application/moved, path: .status.sync.status, is: Synced}
- lasting:
    seconds: 4
    expect:
    - {get: persistentvolumeclaim/ledger, path: .metadata.uid, is: $claim}
    - {get: configmap/stock, path: .metadata.uid, is: $map}
