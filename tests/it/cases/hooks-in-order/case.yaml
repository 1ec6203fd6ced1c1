title: PreSync hooks run before the resources are applied and PostSync hooks after, once per commit
steps:
- commit: app
- operation: Succeeded
- expect:
  - {get: job/schema, path: .status.succeeded, is: "1"}
  - {get: job/smoke-test, path: .status.succeeded, is: "1"}
  - {get: application/hooks-in-order, path: ".status.operationState.syncResult.resources[*].name", is: hooks-in-order schema shop smoke-test}
- remember: {schema: {get: job/schema, path: .metadata.uid}}
- lasting:
    seconds: 3
    expect:
    - {get: job/schema, path: .metadata.uid, is: $schema}
