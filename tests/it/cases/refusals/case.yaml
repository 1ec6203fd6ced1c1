title: A manifest that the API server rejects fails the operation immediately, with the API server's message
applications:
  refusals: {spec: {source: {path: number}}}
  refusals-misspelt: {spec: {source: {path: misspelt}}}
  refusals-name: {spec: {source: {path: name}}}
  refusals-path: {spec: {source: {path: path}}}
  refusals-schema: {spec: {source: {path: schema}}}
  refusals-quota: {spec: {source: {path: quota}, destination: {namespace: refusals-quota}}}
  refusals-webhook: {spec: {source: {path: webhook}}}
  refusals-rule: {spec: {source: {path: rule}}}
steps:
- kubectl: [apply, -f, $folder/before.yaml]
- commit: all
- expect:
  - {get: application/refusals, path: .status.operationState.phase, is: Failed}
  - {get: application/refusals, path: .status.operationState.message, contains: ".data.seats: expected string"}
  - {get: application/refusals-misspelt, path: .status.operationState.phase, is: Failed}
  - {get: application/refusals-misspelt, path: .status.operationState.message, contains: replcas}
  - {get: application/refusals-name, path: .status.operationState.phase, is: Failed}
  - {get: application/refusals-name, path: .status.operationState.message, contains: "metadata.name: Invalid value"}
  - {get: application/refusals-path, path: .status.operationState.phase, is: Failed}
  - {get: application/refusals-path, path: .status.operationState.message, contains: "metadata.name: Invalid value"}
  - {get: application/refusals-schema, path: .status.operationState.phase, is: Failed}
  - {get: application/refusals-schema, path: .status.operationState.message, contains: seats}
  - {get: application/refusals-quota, path: .status.operationState.phase, is: Failed}
  - {get: application/refusals-quota, path: .status.operationState.message, contains: exceeded quota}
  - {get: application/refusals-webhook, path: .status.operationState.phase, is: Failed}
  - {get: application/refusals-webhook, path: .status.operationState.message, contains: calling webhook}
  - {get: application/refusals-rule, path: .status.operationState.phase, is: Failed}
  - {get: application/refusals-rule, path: ".status.operationState.syncResult.resources[*].message", contains: names its owner}
