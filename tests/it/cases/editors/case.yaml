title: Manifests are read in the encodings that editors save, and an unreadable file prunes nothing
steps:
- commit: first
- expect:
  - {get: configmap/notepad, path: .data.town, is: "München"}
- commit: second
- expect:
  - {get: application/editors, path: .status.sync.status, is: Unknown}
  - {get: application/editors, path: '.status.conditions[*].message', contains: notepad.yaml}
- refused: [app, sync, editors, --timeout, "60"]
- expect:
  - {get: configmap/notepad, path: .data.town, is: "München"}
- commit: third
- expect:
  - {get: configmap/notepad, path: .data.town, is: "Bremen"}
  - {get: application/editors, path: .status.sync.status, is: Synced}
