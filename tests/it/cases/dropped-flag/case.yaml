title: A field with the value false that the CRD lacks is reported, and arrives after the upgrade of the CRD
steps:
- kubectl: [apply, -f, $folder/definition.yaml]
- commit: all
- operation: Succeeded
- expect:
  - {get: application/dropped-flag, path: .status.sync.status, is: OutOfSync}
  - {get: application/dropped-flag, path: '.status.blockers[*].message', contains: /spec/public}
- kubectl:
  - patch
  - crd/caches.dropped-flag.example.org
  - --type=json
  - -p
  - '[{"op":"add","path":"/spec/versions/0/schema/openAPIV3Schema/properties/spec/properties/public","value":{"type":"boolean"}}]'
- expect:
  - {get: cache/sessions, path: .spec.public, is: "false"}
  - {get: application/dropped-flag, path: .status.sync.status, is: Synced}
