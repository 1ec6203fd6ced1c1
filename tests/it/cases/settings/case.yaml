title: Resource customizations and exclusions in argocd-cm take effect on the agent
steps:
- hub: [apply, -f, $folder/argocd-cm.yaml]
- commit: all
- expect:
  - {get: daemonset/oven, path: '.spec.template.spec.containers[0].image', is: "x:1"}
  - {get: application/settings, path: .status.health.status, is: Degraded}
  - {get: application/settings, path: .status.health.message, contains: "closed by Lua"}
  - {get: application/settings, path: '.status.conditions[*].type', contains: ExcludedResourceWarning}
  - {get: resourcequota/bread, path: .spec.hard.pods, is: "9"}
- windlass: [app, actions, run, settings, open, --kind, NetworkPolicy, --resource-name, door]
- expect:
  - {get: networkpolicy/door, path: .metadata.annotations.door, is: open}
- kubectl: [set, image, daemonset/oven, "bread=x:2"]
- lasting:
    seconds: 4
    expect:
    - {get: daemonset/oven, path: '.spec.template.spec.containers[0].image', is: "x:2"}
    - {get: limitrange/flour, is: ""}
