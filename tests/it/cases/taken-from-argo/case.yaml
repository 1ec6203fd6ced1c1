title: Fields removed from Git are removed from resources that Argo CD applied for an Application of the same name
applications:
  taken-from-argo: {spec: {source: {path: annotated}}}
  taken-from-argo-labelled: {spec: {source: {path: labelled}}}
  taken-from-argo-synced: {spec: {source: {path: synced}}}
steps:
- kubectl: [create, namespace, taken-from-argo]
- kubectl: [apply, --field-manager=argocd-controller, -f, $folder/live/annotated/client.yaml, -f, $folder/live/labelled/client.yaml, -f, $folder/live/synced]
- kubectl: [apply, --field-manager=argocd-controller, --server-side, -f, $folder/live/annotated/server.yaml, -f, $folder/live/labelled/server.yaml]
- commit: first
- expect:
  - {get: application/taken-from-argo, path: .status.sync.status, is: Synced}
  - {get: application/taken-from-argo-labelled, path: .status.sync.status, is: Synced}
  # Nothing differed, so nothing was synced.
  - {get: application/taken-from-argo, path: .status.operationState.phase, is: ""}
  - {get: deployment/web-client, path: ".metadata.annotations['deployment.kubernetes.io/revision']", is: "1"}
  - {get: deployment/web-server, path: ".metadata.annotations['deployment.kubernetes.io/revision']", is: "1"}
  - {get: deployment/web-labelled-client, path: ".metadata.annotations['deployment.kubernetes.io/revision']", is: "1"}
  - {get: deployment/web-labelled-server, path: ".metadata.annotations['deployment.kubernetes.io/revision']", is: "1"}
# A sync takes over field ownership even if it changes nothing.
- windlass: [app, sync, taken-from-argo-synced, --timeout, "60"]
- expect:
  - {get: configmap/prices, path: '.metadata.managedFields[*].manager', is: windlass}
- commit: second
- expect:
  - {get: deployment/web-client, path: .spec.template.spec.hostNetwork, is: ""}
  - {get: deployment/web-client, path: '.spec.template.spec.containers[0].env[*].name', is: A}
  - {get: secret/prices-client, path: .data, is: '{"a":"MQ=="}'}
  - {get: deployment/web-server, path: .spec.template.spec.hostNetwork, is: ""}
  - {get: deployment/web-server, path: '.spec.template.spec.containers[0].env[*].name', is: A}
  - {get: secret/prices-server, path: .data, is: '{"a":"MQ=="}'}
  - {get: deployment/web-labelled-client, path: .spec.template.spec.hostNetwork, is: ""}
  - {get: deployment/web-labelled-client, path: '.spec.template.spec.containers[0].env[*].name', is: A}
  - {get: secret/prices-labelled-client, path: .data, is: '{"a":"MQ=="}'}
  - {get: deployment/web-labelled-server, path: .spec.template.spec.hostNetwork, is: ""}
  - {get: deployment/web-labelled-server, path: '.spec.template.spec.containers[0].env[*].name', is: A}
  - {get: secret/prices-labelled-server, path: .data, is: '{"a":"MQ=="}'}
  - {get: application/taken-from-argo, path: .status.sync.status, is: Synced}
