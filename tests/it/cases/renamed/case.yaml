title: Renaming an Application by creating a new one and deleting the old one keeps its resources
steps:
- commit: all
- operation: Succeeded
- remember:
    claim: {get: persistentvolumeclaim/ledger, path: .metadata.uid}
- windlass: [app, create, renamed-now, --repo, $repository, --path, ., --revision, main, --dest-name, $cluster, --dest-namespace, renamed, --sync-policy, automated]
- hub: [delete, applications.argoproj.io, renamed, --wait=false]
- expect:
  - {get: application/renamed, is: ""}
  - {get: persistentvolumeclaim/ledger, path: ".metadata.labels['windlass.io/owner']", is: renamed-now}
- lasting:
    seconds: 3
    expect:
    - {get: persistentvolumeclaim/ledger, path: .metadata.uid, is: $claim}
