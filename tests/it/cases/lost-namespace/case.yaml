title: Self-heal recreates a deleted Namespace and the resources in it
applications:
  lost-namespace: {spec: {syncPolicy: {retry: {limit: 5}}}}
steps:
- commit: all
- operation: Succeeded
- remember: {space: {get: namespace/lost-namespace-tools, path: .metadata.uid}}
- kubectl: [delete, namespace, lost-namespace-tools, --wait=false]
- expect:
  - {get: namespace/lost-namespace-tools, path: .metadata.uid, is-not: $space}
  - {get: configmap/first, in: lost-namespace-tools, path: .data.a, is: "1"}
  - {get: configmap/second, in: lost-namespace-tools, path: .data.a, is: "1"}
