title: A field that a user set before it was committed leaves the cluster when it leaves Git
steps:
- commit: first
- operation: Succeeded
- kubectl: [patch, configmap, settings, --type=merge, -p, '{"data":{"debug":"yes","note":"mine"}}']
- commit: second
- operation: Succeeded
- commit: third
- expect:
  - {get: configmap/settings, path: .data, is: '{"color":"blue","note":"mine"}'}
  - {get: application/hotfix, path: .status.sync.status, is: Synced}
