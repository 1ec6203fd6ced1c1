title: A failed PreDelete hook blocks the deletion and reports why, until a user deletes with --cascade=orphan
steps:
- commit: all
- operation: Succeeded
- hub: [delete, applications.argoproj.io, held-deletion, --wait=false]
- expect:
  - {get: application/held-deletion, path: ".status.conditions[*].message", contains: PreDelete}
  - {get: application/held-deletion, path: ".status.conditions[*].message", contains: "hook batch/Job held-deletion/backup failed"}
- lasting:
    seconds: 2
    expect:
    - {get: configmap/prices, is: prices}
- hub: [delete, applications.argoproj.io, held-deletion, --cascade=orphan]
- lasting:
    seconds: 15
    expect:
    - {get: application/held-deletion, is: ""}
    - {get: configmap/prices, is: prices}
