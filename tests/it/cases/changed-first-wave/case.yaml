title: A changed workload in an earlier wave that becomes Degraded fails the operation
steps:
- commit: first
- operation: Succeeded
- commit: second
- operation: Failed
- expect:
  - {get: application/changed-first-wave, path: .status.operationState.message, contains: 'Deployment "api" exceeded its progress deadline'}
  - {get: configmap/prices, path: .data.currency, is: eur}
