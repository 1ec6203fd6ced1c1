title: A manifest that becomes a symbolic link within its repository stays deployed
steps:
- commit: first
- remember:
    map: {get: configmap/linked, path: .metadata.uid}
- commit: second
- windlass: [app, sync, linked, --prune, --timeout, "60"]
- expect:
  - {get: configmap/linked, path: .data.a, is: "2"}
  - {get: configmap/linked, path: .metadata.uid, is: $map}
