title: A renamed resource is not pruned while its replacement is rejected, so a typo loses no data
steps:
- commit: first
- operation: Succeeded
- remember:
    claim: {get: persistentvolumeclaim/ledger, path: .metadata.uid}
    web: {get: deployment/checkout, path: .metadata.uid}
- commit: second
# The rename replaces a claim, so nothing is written before the approval.
- expect:
  - {get: application/renamed-misspelt, path: '.status.blockers[*].reason', contains: DataSwap}
  - {get: persistentvolumeclaim/ledger2, is: ""}
- windlass: [app, sync, renamed-misspelt, --prune, --approve-prune, --resource, ':PersistentVolumeClaim:renamed-misspelt/ledger', --async]
- expect:
  - {get: application/renamed-misspelt, path: .status.operationState.message, contains: replcas}
- lasting:
    seconds: 3
    expect:
    - {get: persistentvolumeclaim/ledger, path: .metadata.uid, is: $claim}
    - {get: deployment/checkout, path: .metadata.uid, is: $web}
# A pending prune would wait until the new claim is bound, and this cluster has no volumes.
- expect:
  - {get: application/renamed-misspelt, path: '.status.conditions[?(@.type=="PrunePending")].type', is: ""}
- commit: third
- expect:
  - {get: deployment/checkout, is: ""}
  - {get: persistentvolumeclaim/ledger, is: ""}
  - {get: persistentvolumeclaim/ledger2, is: ledger2}
