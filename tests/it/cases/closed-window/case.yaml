title: A deny window blocks automated sync, self-heal and manual sync, unless manualSync allows the manual sync
applications:
  closed-window: {spec: {project: closed-window}}
steps:
- hub: [apply, -f, $folder/project.yaml]
- commit: first
- expect:
  - {get: application/closed-window, path: .status.sync.status, is: OutOfSync}
- refused: [app, sync, closed-window, --timeout, "30"]
- expect:
  - {get: application/closed-window, path: .status.operationState.message, contains: "cannot sync: blocked by sync window"}
- lasting:
    seconds: 3
    expect:
    - {get: configmap/prices, is: ""}
- hub: [patch, appproject, closed-window, --type=json, -p, '[{"op": "add", "path": "/spec/syncWindows/0/manualSync", "value": true}]']
- windlass: [app, sync, closed-window, --timeout, "60"]
- expect:
  - {get: application/closed-window, path: .status.operationState.operation.initiatedBy.username, is: admin}
  - {get: configmap/prices, path: .data.currency, is: eur}
- commit: second
- kubectl: [patch, configmap, prices, --type=merge, -p, '{"data": {"currency": "pence"}}']
- lasting:
    seconds: 3
    expect:
    - {get: configmap/prices, path: .data.currency, is: pence}
- hub: [patch, appproject, closed-window, --type=json, -p, '[{"op": "remove", "path": "/spec/syncWindows"}]']
- operation: Succeeded
- expect:
  - {get: configmap/prices, path: .data.currency, is: sterling}
