title: A pruned Namespace or CRD takes no other resource with it
# The garbage collector pauses whenever another case adds or removes a CRD.
applications:
  containers: {spec: {syncPolicy: {syncOptions: [CreateNamespace=true, PrunePropagationPolicy=background]}}}
steps:
- commit: first
- operation: Succeeded
- kubectl: [create, -f, $folder/vault.yaml]
- commit: second
# The prune first waits until the hub has evaluated the Applications of the other cases once.
- expect:
  - {get: application/containers, path: .status.sync.revision, is: $commit}
- expect:
  - {get: application/containers, path: '.status.blockers[?(@.reason=="UnknownReceiver")].reason', count: 0}
# Each step has its own deadline: Kubernetes removes a Namespace slowly, and the sync then waits for a blocker.
- expect:
  - {get: namespace/containers-empty, path: .status.phase, is-not: Active}
- expect:
  - {get: namespace/containers-empty, is: ""}
- operation: Succeeded
- expect:
  - {get: namespace/containers-used, path: ".metadata.labels['windlass.io/owner']", is: ""}
  - {get: namespace/containers-used, path: .status.phase, is: Active}
  - {get: namespace/containers-kept, path: .status.phase, is: Active}
  - {get: vaults.containers.example.com/manual, is: manual}
  - {get: application/containers, path: '.status.conditions[?(@.type=="PruneBlocked")].type', count: 2}
- kubectl: [delete, configmap, kept, --namespace, containers-kept]
- expect:
  - {get: namespace/containers-kept, path: .status.phase, is-not: Active}
- expect:
  - {get: namespace/containers-kept, is: ""}
- refused: [app, sync, containers, --prune, --approve-prune]
- kubectl: [delete, -f, $folder/vault.yaml]
- expect:
  - {get: customresourcedefinition/vaults.containers.example.com, is: ""}
  - {get: application/containers, path: .status.sync.status, is: Synced}
