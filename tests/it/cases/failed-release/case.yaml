title: After a failed sync, a rollback restores the last successful revision without running its hooks
applications:
  failed-release: {spec: {syncPolicy: {automated: null}}}
steps:
- commit: first
- windlass: [app, sync, failed-release, --timeout, "60"]
- commit: second
- windlass: [app, sync, failed-release, --timeout, "60"]
- commit: third
- refused: [app, sync, failed-release, --timeout, "60"]
- remember:
    migration: {get: job/migrate, path: .metadata.uid}
- expect:
  - {get: configmap/prices, path: .data.currency, is: guilder}
- windlass: [app, sync, failed-release, --dry-run, --timeout, "60"]
- refused: [app, wait, failed-release, --timeout, "30"]
- windlass: [app, rollback, failed-release, --timeout, "60"]
- expect:
  - {get: configmap/prices, path: .data.currency, is: euro}
  - {get: job/migrate, path: .metadata.uid, is: $migration}
