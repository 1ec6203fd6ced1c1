title: A duplicate environment variable is merged with a warning, but fails the sync with ServerSideApply=true
applications:
  doubled-variable: {spec: {syncPolicy: {syncOptions: [CreateNamespace=true, ServerSideApply=true]}}}
  doubled-variable-merged: {spec: {destination: {namespace: doubled-variable-merged}}}
steps:
- commit: all
- operation: Failed
- expect:
  - {get: application/doubled-variable-merged, path: .status.operationState.phase, is: Succeeded}
