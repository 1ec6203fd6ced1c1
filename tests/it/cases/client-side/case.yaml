title: A three-way merge removes fields and list elements that were removed from Git, using each list's merge key
applications:
  client-side: {spec: {syncPolicy: {syncOptions: [CreateNamespace=true, ServerSideApply=false]}}}
steps:
- commit: first
- operation: Succeeded
- commit: second
- expect:
  - {get: deployment/web, path: '.spec.template.spec.containers[0].env[*].name', is: A}
  - {get: deployment/web, path: '.spec.template.spec.containers[0].volumeMounts[*].mountPath', is: /a}
  - {get: configmap/prices, path: .data, is: '{"a":"1"}'}
