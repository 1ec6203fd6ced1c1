title: The dry run of a forced sync accepts a resource that the sync would recreate
applications:
  forced-dry-run: {spec: {syncPolicy: {automated: null}}}
steps:
- commit: first
- windlass: [app, sync, forced-dry-run, --timeout, "60"]
- remember: {uid: {get: job/migrate, path: .metadata.uid}}
- commit: second
- expect:
  - {get: application/forced-dry-run, path: .status.sync.revision, is: $commit}
- refused: [app, sync, forced-dry-run, --dry-run, --timeout, "60"]
- windlass: [app, sync, forced-dry-run, --dry-run, --force, --timeout, "60"]
- expect:
  - {get: job/migrate, path: .metadata.uid, is: $uid}
- windlass: [app, sync, forced-dry-run, --force, --timeout, "60"]
- expect:
  - {get: job/migrate, path: '.spec.template.spec.containers[0].image', is: "example.com/migrate:second"}
