title: An update strategy without parameters replaces one that had parameters
steps:
- commit: first
- operation: Succeeded
- commit: second
- operation: Succeeded
- expect:
  - {get: deployment/web, path: .spec.strategy.type, is: Recreate}
  - {get: statefulset/till, path: .spec.updateStrategy.type, is: OnDelete}
