title: A resource that was unhealthy before it was taken over does not fail or retry the sync
steps:
- kubectl: [create, namespace, taken-over-sick]
- kubectl: [apply, --namespace=taken-over-sick, -f, $folder/before.yaml]
- expect:
  - {get: horizontalpodautoscaler/web, path: ".status.conditions[?(@.type=='ScalingActive')].status", is: "False"}
- commit: all
- operation: Succeeded
- expect:
  - {get: application/taken-over-sick, path: .status.operationState.retryCount, is: "0"}
  - {get: application/taken-over-sick, path: .status.health.status, is: Degraded}
