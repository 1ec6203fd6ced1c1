title: A new CRD field and a custom resource that uses it sync in one commit
steps:
- commit: first
- operation: Succeeded
- commit: second
- expect:
  - {get: ovens.new-field.example.com/north, path: .spec.light, is: "true"}
  - {get: application/new-field, path: .status.operationState.phase, is: Succeeded}
