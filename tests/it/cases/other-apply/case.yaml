title: Fields that were applied server-side and removed from Git are removed after a switch to client-side apply
steps:
- commit: first
- operation: Succeeded
- hub: [patch, applications.argoproj.io, other-apply, --type=merge, -p, '{"spec": {"syncPolicy": {"syncOptions": ["ServerSideApply=false"]}}}']
- commit: second
- expect:
  - {get: configmap/prices, path: .data, is: '{"currency":"eur"}'}
  - {get: configmap/prices, path: .metadata.labels.old, is: ""}
  - {get: deployment/web, path: ".spec.template.spec.containers[0].env[0].value", is: Bremen}
