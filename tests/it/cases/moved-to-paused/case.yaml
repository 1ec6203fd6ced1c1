title: A resource that moves to an Application with skip-reconcile is kept until that Application takes it over
applications:
  moved-to-paused: {spec: {source: {path: one}}}
  moved-to-paused-there: {spec: {source: {path: two}}}
steps:
- commit: first
- remember:
    claim: {get: persistentvolumeclaim/ledger, path: .metadata.uid}
- expect:
  - {get: configmap/there, path: .data.a, is: "1"}
- hub: [annotate, applications.argoproj.io, moved-to-paused-there, argocd.argoproj.io/skip-reconcile=true]
- commit: second
- expect:
  - {get: application/moved-to-paused, path: '.status.conditions[?(@.type=="PrunePending")].message', contains: moved-to-paused-there}
- lasting:
    seconds: 3
    expect:
    - {get: persistentvolumeclaim/ledger, path: .metadata.uid, is: $claim}
- hub: [annotate, applications.argoproj.io, moved-to-paused-there, argocd.argoproj.io/skip-reconcile-]
- expect:
  - {get: persistentvolumeclaim/ledger, path: ".metadata.labels['windlass.io/owner']", is: moved-to-paused-there}
- expect:
  - {get: configmap/here, path: .data.a, is: "2"}
- lasting:
    seconds: 4
    expect:
    - {get: persistentvolumeclaim/ledger, path: .metadata.uid, is: $claim}
