title: Self-heal recreates a deleted CRD and its custom resources
steps:
- commit: all
- operation: Succeeded
- kubectl: [delete, customresourcedefinition, ovens.lost-definition.example.com, --wait=false]
- expect:
  - {get: ovens.lost-definition.example.com/north, path: .spec.heat, is: "200"}
  - {get: application/lost-definition, path: .status.sync.status, is: Synced}
