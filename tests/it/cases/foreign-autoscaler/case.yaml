title: The replica count of an autoscaler that is not in Git is kept, also when the workload is taken over
steps:
- kubectl: [create, namespace, foreign-autoscaler]
- kubectl: [apply, --namespace=foreign-autoscaler, -f, $folder/first/web.yaml]
- kubectl: [autoscale, deployment, web, --min=2, --max=9]
- kubectl: [scale, deployment, web, --replicas=6]
- commit: first
- operation: Succeeded
- expect:
  - {get: deployment/web, path: .spec.replicas, is: "6"}
  - {get: application/foreign-autoscaler, path: .status.sync.status, is: Synced}
- kubectl: [scale, deployment, web, --replicas=7]
- commit: second
- expect:
  - {get: deployment/web, path: ".spec.template.spec.containers[0].image", is: "example.org/web:2"}
  - {get: deployment/web, path: .spec.replicas, is: "7"}
  - {get: application/foreign-autoscaler, path: .status.sync.status, is: Synced}
