title: A Rollout stays Synced when a controller rewrites its Pod template through Kubernetes' Go types
applications:
  known-types: {spec: {syncPolicy: {automated: {selfHeal: false}}}}
steps:
- commit: first
- operation: Succeeded
- kubectl: [patch, rollouts.argoproj.io/same, --type=merge, -p,
    '{"spec":{"template":{"spec":{"containers":[{"name":"main","resources":{"limits":{"cpu":"1"}}},{"name":"proxy","resources":{}}]}}}}']
# One watch delivers both changes in order, so this drift shows that the agent has seen the first change.
- kubectl: [patch, rollouts.argoproj.io/changed, --type=merge, -p,
    '{"spec":{"template":{"spec":{"containers":[{"name":"main","resources":{"limits":{"cpu":"2"}}}]}}}}']
- expect:
  - {get: application/known-types, path: '.status.resources[?(@.name=="changed")].status', is: OutOfSync}
  - {get: application/known-types, path: '.status.resources[?(@.name=="same")].status', is: Synced}
