title: Self-heal restores a changed port number
steps:
- commit: all
- operation: Succeeded
- kubectl: [patch, service, web, --type=merge, -p, '{"spec": {"ports": [{"name": "http", "port": 8080}]}}']
- kubectl: [patch, deployment, web, --type=strategic, -p, '{"spec": {"template": {"spec": {"containers": [{"name": "web", "ports": [{"$patch": "replace"}, {"name": "http", "containerPort": 8080}]}]}}}}']
- kubectl: [patch, service, unnamed, --type=merge, -p, '{"spec": {"ports": [{"port": 8080}]}}']
- expect:
  - {get: service/web, path: '.spec.ports[*].port', is: "80"}
  - {get: service/unnamed, path: '.spec.ports[*].port', is: "80"}
  - {get: deployment/web, path: '.spec.template.spec.containers[0].ports[*].containerPort', is: "8000"}
  - {get: application/edited-ports, path: .status.sync.status, is: Synced}
