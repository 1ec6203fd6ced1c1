title: Deleting an Application keeps each Namespace that has a resource with Delete=false
steps:
- commit: all
- operation: Succeeded
- kubectl: [create, -f, $folder/claim.yaml, --namespace, kept-namespace-claim]
# A Namespace could have moved to a broken Application of another case. The finalizer keeps the deletion open for the confirmation.
- kubectl: [patch, configmap, deleted, --namespace, kept-namespace-own, --type=merge, -p, '{"metadata": {"finalizers": ["example.com/wait"]}}']
- hub: [delete, applications.argoproj.io, kept-namespace, --cascade=background, --wait=false]
- windlass: [app, confirm-deletion, kept-namespace, --not-moved]
- kubectl: [patch, configmap, deleted, --namespace, kept-namespace-own, --type=merge, -p, '{"metadata": {"finalizers": null}}']
- expect:
  - {get: namespace/kept-namespace-empty, path: .status.phase, is-not: Active}
- expect:
  - {get: namespace/kept-namespace-empty, is: ""}
- expect:
  - {get: application/kept-namespace, is: ""}
  - {get: namespace/kept-namespace-own, path: .status.phase, is: Active}
  - {get: namespace/kept-namespace-claim, path: .status.phase, is: Active}
  - {get: configmap/kept, in: kept-namespace-own, is: kept}
  - {get: configmap/deleted, in: kept-namespace-own, is: ""}
