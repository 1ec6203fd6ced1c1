title: Hooks of all kinds are deleted according to their delete policies, also after a failure
applications:
  tidy-hooks: {spec: {source: {path: failing}}}
  tidy-hooks-well: {spec: {source: {path: well}}}
steps:
- commit: all
- expect:
  - {get: pod/check, path: .status.phase, is: Running}
- kubectl: [patch, pod, check, --subresource=status, --type=merge, -p, '{"status": {"phase": "Succeeded"}}']
- operation: Failed
- expect:
  - {get: application/tidy-hooks-well, path: .status.operationState.phase, is: Succeeded}
  - {get: application/tidy-hooks, path: .status.operationState.message, contains: "hook batch/Job tidy-hooks/schema failed"}
- lasting:
    seconds: 2
    expect:
    - {get: jobs, path: ".items[*].metadata.name", is: "evidence schema"}
    - {get: pod/check, is: ""}
    - {get: configmap/prices, path: .data.currency, is: eur}
