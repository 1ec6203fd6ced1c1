title: A field that a user has set leaves the cluster when it leaves Git, whether the user set it before or after the commit
applications:
  hotfix:
    spec:
      ignoreDifferences: [{kind: ConfigMap, jsonPointers: [/data/ignored]}]
      syncPolicy: {automated: {selfHeal: false}}
steps:
- commit: first
- operation: Succeeded
- kubectl: [patch, configmap, settings, --type=merge, -p, '{"data":{"debug":"yes","note":"mine"}}']
- commit: second
- windlass: [app, wait, hotfix, --sync, --timeout, "60"]
- kubectl: [patch, configmap, settings, --type=merge, -p, '{"data":{"size":"9"}}']
- expect:
  - {get: application/hotfix, path: .status.sync.status, is: OutOfSync}
- commit: third
- expect:
  - {get: configmap/settings, path: .data, is: '{"color":"blue","note":"mine"}'}
  - {get: application/hotfix, path: .status.sync.status, is: Synced}
