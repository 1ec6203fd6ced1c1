title: An Application that fails to render does not block the hooks of other Applications
applications:
  broken-neighbour: {spec: {source: {path: one}}}
  broken-neighbour-typo: {spec: {source: {path: two}}}
steps:
- commit: first
- operation: Succeeded
- remember:
    job: {get: job/migrate, path: .metadata.uid}
- commit: second
- expect:
  - {get: application/broken-neighbour-typo, path: .status.sync.status, is: Unknown}
- operation: Succeeded
- expect:
  - {get: configmap/here, path: .data.a, is: "2"}
  - {get: job/migrate, path: .metadata.uid, is-not: $job}
- commit: third
- expect:
  - {get: application/broken-neighbour-typo, path: .status.sync.status, is: Synced}
- expect:
  - {get: configmap/gone, is: ""}
