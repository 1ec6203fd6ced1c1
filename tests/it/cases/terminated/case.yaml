title: Terminating an operation deletes its running hooks, reports the termination, and does not start it again
steps:
- commit: all
- expect:
  - {get: job/schema, path: .status.active, is: "1"}
  - {get: application/terminated, path: .status.operationState.phase, is: Running}
- windlass: [app, terminate-op, terminated]
- operation: Failed
- expect:
  - {get: application/terminated, path: .status.operationState.message, is: Operation terminated}
- refused: [app, wait, terminated, --operation, --timeout, "60"]
- lasting:
    seconds: 4
    expect:
    - {get: job/schema, is: ""}
    - {get: configmap/prices, is: ""}
