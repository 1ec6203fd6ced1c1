title: Deleting an Application keeps each Namespace that has a resource with Delete=false
steps:
- commit: all
- operation: Succeeded
- kubectl: [create, -f, $folder/claim.yaml, --namespace, kept-namespace-claim]
- hub: [delete, applications.argoproj.io, kept-namespace, --cascade=background, --wait=false]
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
