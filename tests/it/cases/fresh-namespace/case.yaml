title: A sync waits for a new namespace's default ServiceAccount, and a deleted namespace is recreated
steps:
- commit: all
- expect:
  - {get: pod/check, path: .status.phase, is: Running}
- kubectl: [patch, pod, check, --subresource=status, --type=merge, -p, '{"status": {"phase": "Succeeded"}}']
- operation: Succeeded
- remember: {namespace: {get: namespace/fresh-namespace, path: .metadata.uid}}
- kubectl: [delete, namespace, fresh-namespace, --wait=false]
- expect:
  - {get: namespace/fresh-namespace, path: .metadata.uid, is-not: $namespace}
  - {get: configmap/prices, path: .data.currency, is: eur}
