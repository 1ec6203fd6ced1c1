title: Many objects of one kind are created in a namespace that does not exist yet
steps:
- commit: all
- operation: Succeeded
- expect:
  - {get: configmap/map-11, path: .data.number, is: "11"}
  - {get: application/many-new, path: .status.sync.status, is: Synced}
