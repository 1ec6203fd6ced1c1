title: Renaming a directory in a commit that also breaks a file deletes no resource, before or after the fix
applications:
  renamed-broken: {spec: {source: {path: apps}, destination: {name: in-cluster, namespace: argocd}}}
steps:
- commit: first
- remember:
    claim: {get: persistentvolumeclaim/ledger, path: .metadata.uid}
- expect:
  - {get: application/renamed-broken-red, path: .status.sync.status, is: Synced}
- commit: second
- expect:
  - {get: application/renamed-broken-red, path: ".status.conditions[*].message", contains: renamed-broken-crimson}
- lasting:
    seconds: 4
    expect:
    - {get: persistentvolumeclaim/ledger, path: .metadata.uid, is: $claim}
    - {get: configmap/here, path: .data.a, is: "1"}
- commit: third
- expect:
  - {get: persistentvolumeclaim/ledger, path: ".metadata.labels['windlass.io/owner']", is: renamed-broken-crimson}
  - {get: application/renamed-broken-red, is: ""}
- lasting:
    seconds: 3
    expect:
    - {get: persistentvolumeclaim/ledger, path: .metadata.uid, is: $claim}
