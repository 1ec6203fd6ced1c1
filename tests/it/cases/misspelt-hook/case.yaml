title: A hook whose image cannot be pulled does not block the commit that fixes it
applications:
  misspelt-hook: {}
  misspelt-hook-by-hand: {spec: {destination: {namespace: misspelt-hook-by-hand}, syncPolicy: {automated: null}}}
steps:
- commit: first
- windlass: [app, sync, misspelt-hook-by-hand, --async]
- expect:
  - {get: pods, path: ".items[*].status.containerStatuses[*].state.waiting.reason", is: ImagePullBackOff}
  - {get: application/misspelt-hook-by-hand, path: .status.operationState.message, contains: which cannot start}
- commit: second
- windlass: [app, sync, misspelt-hook-by-hand, --timeout, "60"]
- operation: Succeeded
- expect:
  - {get: job/schema, path: .status.succeeded, is: "1"}
  - {get: configmap/prices, path: .data.currency, is: eur}
