title: A binding with a new role is recreated, unless it binds the agent
steps:
- commit: first
- operation: Succeeded
- commit: second
- expect:
  - {get: application/changed-role, path: '.status.resources[*].message', contains: the agent could lose its permissions}
  - {get: rolebinding/agent, path: .roleRef.name, is: admin}
  - {get: rolebinding/auditor, path: .roleRef.name, is: admin}
- commit: third
- expect:
  - {get: rolebinding/auditor, path: .roleRef.name, is: view}
