title: Force=true deletes a resource only if its replacement is valid
applications:
  refused-replacement: {spec: {syncPolicy: {syncOptions: [CreateNamespace=true, Force=true]}}}
steps:
- commit: first
- operation: Succeeded
- remember: {uid: {get: deployment/web, path: .metadata.uid}}
- commit: second
- expect:
  - {get: application/refused-replacement, path: '.status.resources[*].message', contains: Sometimes}
  - {get: deployment/web, path: .metadata.uid, is: $uid}
- commit: third
- expect:
  - {get: deployment/web, path: .spec.selector.matchLabels.app, is: new}
