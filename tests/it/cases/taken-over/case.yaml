title: Resources created with kubectl are taken over, and fields later removed from Git are removed from them
steps:
- kubectl: [create, namespace, taken-over]
- kubectl: [apply, --namespace=taken-over, -f, $folder/first/all.yaml]
- commit: first
- expect:
  - {get: application/taken-over, path: .status.sync.status, is: Synced}
  - {get: deployment/web, path: ".metadata.annotations['deployment.kubernetes.io/revision']", is: "1"}
- commit: second
- expect:
  - {get: deployment/web, path: '.spec.template.spec.containers[0].env[*].name', is: A}
  - {get: configmap/prices, path: .data, is: '{"a":"1"}'}
