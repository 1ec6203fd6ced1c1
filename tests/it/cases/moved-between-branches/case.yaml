title: A resource that moves to an Application on another branch is not recreated, whichever branch is fetched first
branches: [prod]
applications:
  moved-between-branches: {spec: {source: {path: one}}}
  moved-between-branches-prod: {spec: {source: {path: two, targetRevision: prod}}}
steps:
- commit: first
- remember:
    claim: {get: persistentvolumeclaim/data, path: .metadata.uid}
- expect:
  - {get: configmap/there, path: .data.a, is: "1"}
- commit: second
- windlass: [app, sync, moved-between-branches, --prune, --timeout, "60"]
- expect:
  - {get: application/moved-between-branches-prod, path: .status.sync.revision, is: $commit}
  - {get: persistentvolumeclaim/data, path: ".metadata.labels['windlass.io/owner']", is: moved-between-branches-prod}
- lasting:
    seconds: 3
    expect:
    - {get: persistentvolumeclaim/data, path: .metadata.uid, is: $claim}
