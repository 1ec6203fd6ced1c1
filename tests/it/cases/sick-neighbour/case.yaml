title: An already Degraded workload does not fail a commit that leaves it unchanged, and hooks are not repeated
applications:
  sick-neighbour: {spec: {syncPolicy: {retry: {limit: 2, backoff: {duration: 1s}}}}}
steps:
- commit: first
- operation: Succeeded
- expect:
  - {get: application/sick-neighbour, path: .status.health.status, is: Degraded}
- kubectl: [delete, jobs, --all]
- commit: second
- operation: Succeeded
- lasting:
    seconds: 4
    expect:
    - {get: jobs, path: ".items[*].metadata.name", count: 1}
    - {get: application/sick-neighbour, path: .status.operationState.phase, is: Succeeded}
