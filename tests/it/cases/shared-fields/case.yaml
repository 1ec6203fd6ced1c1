title: Fields that another tool has set too are removed in one write, also if the new manifest is invalid with them
steps:
- kubectl: [create, namespace, shared-fields]
- kubectl: [create, --namespace=shared-fields, --field-manager=provisioner, -f, $folder/first/all.yaml]
- commit: first
- operation: Succeeded
- commit: second
- operation: Succeeded
- expect:
  - {get: deployment/web, path: '.spec.template.spec.containers[0].resources', is: '{"limits":{"cpu":"1"}}'}
  - {get: deployment/web, path: '.spec.template.spec.containers[0].readinessProbe', is: ''}
  - {get: deployment/web, path: ".metadata.annotations['deployment.kubernetes.io/revision']", is: "2"}
  - {get: configmap/settings, path: .data, is: '{"a":"1"}'}
  - {get: application/shared-fields, path: .status.sync.status, is: Synced}
