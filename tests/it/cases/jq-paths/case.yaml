title: A jq path expression ignores only the fields that it selects
applications:
  jq-paths:
    spec:
      ignoreDifferences:
      - {group: apps, kind: Deployment, jqPathExpressions: ['.spec.template.spec.containers[] | select(.name == "side")']}
      - {kind: ConfigMap, jqPathExpressions: ['.data["a-b"]', '.data.missing[]?']}
steps:
- commit: all
- expect:
  - {get: deployment/web, path: '.spec.template.spec.containers[*].image', is: "x:1 y:1"}
- kubectl: [set, image, deployment/web, "side=y:2"]
- kubectl: [patch, configmap, prices, --type=merge, -p, '{"data": {"a-b": "2"}}']
- lasting:
    seconds: 3
    expect:
    - {get: deployment/web, path: '.spec.template.spec.containers[?(@.name=="side")].image', is: "y:2"}
    - {get: configmap/prices, path: '.data["a-b"]', is: "2"}
- kubectl: [set, image, deployment/web, "main=x:2"]
- kubectl: [patch, configmap, prices, --type=merge, -p, '{"data": {"c": "2"}}']
- expect:
  - {get: deployment/web, path: '.spec.template.spec.containers[?(@.name=="main")].image', is: "x:1"}
  - {get: configmap/prices, path: .data.c, is: "1"}
