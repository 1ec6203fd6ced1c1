title: An invalid manifest in a later wave or after a hook fails the sync before anything is applied
applications:
  late-typo: {spec: {source: {path: wave}}}
  late-typo-hook: {spec: {source: {path: hook}, destination: {namespace: late-typo-hook}}}
steps:
- commit: all
- operation: Failed
- expect:
  - {get: application/late-typo, path: .status.operationState.message, contains: (dry run)}
  - {get: application/late-typo, path: .status.operationState.message, contains: must be between 1 and 65535}
  - {get: application/late-typo-hook, path: .status.operationState.message, contains: restartPolicy}
- lasting:
    seconds: 2
    expect:
    - {get: job/schema, is: ""}
    - {get: configmap/prices, is: ""}
    - {get: configmap/prices, in: late-typo-hook, is: ""}
