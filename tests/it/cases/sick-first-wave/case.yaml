title: A Job that already failed in the first wave does not block later waves and hooks of the next commit
steps:
- commit: first
- operation: Failed
- expect:
  - {get: application/sick-first-wave, path: .status.operationState.message, contains: "import"}
- commit: second
- operation: Succeeded
- expect:
  - {get: configmap/prices, path: .data.currency, is: usd}
  - {get: job/smoke-test, path: .status.succeeded, is: "1"}
