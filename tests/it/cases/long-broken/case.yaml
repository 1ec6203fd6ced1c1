title: An Application that was already broken delays only data, and a user can end that wait
applications:
  long-broken: {spec: {source: {path: one}}}
  long-broken-typo: {spec: {source: {path: two}}}
steps:
- commit: first
- operation: Succeeded
- expect:
  - {get: application/long-broken-typo, path: '.status.conditions[*].type', contains: ComparisonError}
- commit: second
- expect:
  - {get: configmap/gone, is: ""}
  - {get: application/long-broken, path: '.status.conditions[?(@.type=="PrunePending")].message', contains: long-broken-typo}
  - {get: persistentvolumeclaim/ledger, path: .metadata.deletionTimestamp, is: ""}
  - {get: persistentvolumeclaim/ledger, is: ledger}
# The wait fails no pipeline, and Synced does not end it.
- windlass: [app, sync, long-broken, --prune]
- windlass: [app, wait, long-broken, --sync]
- expect:
  - {get: application/long-broken, path: '.status.blockers[*].reason', contains: UnknownReceiver}
  - {get: application/long-broken, path: '.status.resources[?(@.name=="ledger")].status', is: OutOfSync}
- windlass: [app, sync, long-broken, --prune, --approve-prune, --resource, ':PersistentVolumeClaim:ledger']
- expect:
  - {get: persistentvolumeclaim/ledger, is: ""}
