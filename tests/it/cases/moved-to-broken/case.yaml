title: Cluster-scoped resources that move to an Application that fails to render are not deleted
applications:
  moved-to-broken: {spec: {source: {path: one}}}
  moved-to-broken-there: {spec: {source: {path: two}}}
steps:
- commit: first
- remember:
    annex: {get: namespace/moved-to-broken-annex, path: .metadata.uid}
    role: {get: clusterrole/moved-to-broken, path: .metadata.uid}
- expect:
  - {get: configmap/there, path: .data.a, is: "1"}
- commit: second
- expect:
  - {get: application/moved-to-broken, path: '.status.conditions[?(@.type=="PruneDelayed")].message', contains: moved-to-broken-there}
- lasting:
    seconds: 6
    expect:
    - {get: namespace/moved-to-broken-annex, path: .metadata.uid, is: $annex}
    - {get: namespace/moved-to-broken-annex, path: .status.phase, is: Active}
    - {get: clusterrole/moved-to-broken, path: .metadata.uid, is: $role}
- commit: third
- expect:
  - {get: configmap/there, path: .data.a, is: "2"}
  - {get: clusterrole/moved-to-broken, path: ".metadata.labels['windlass.io/owner']", is: moved-to-broken-there}
- expect:
  - {get: application/moved-to-broken, path: .status.sync.status, is: Synced}
- lasting:
    seconds: 3
    expect:
    - {get: namespace/moved-to-broken-annex, path: .metadata.uid, is: $annex}
    - {get: clusterrole/moved-to-broken, path: .metadata.uid, is: $role}
