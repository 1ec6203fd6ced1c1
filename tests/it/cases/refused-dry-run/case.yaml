title: A webhook that rejects dry runs and a temporarily full quota do not prevent a sync from starting
steps:
- kubectl: [apply, -f, $folder/before.yaml]
- commit: all
- expect:
  - {get: job/schema, path: .status.succeeded, is: "1"}
  - {get: configmap/prices, path: .data.currency, is: eur}
- operation: Failed
- expect:
  - {get: application/refused-dry-run, path: .status.operationState.message, contains: calling webhook}
