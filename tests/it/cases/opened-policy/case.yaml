title: Self-heal reverts changes that loosen a NetworkPolicy
steps:
- commit: all
- operation: Succeeded
- kubectl: [patch, networkpolicy, closed, --type=merge, -p, '{"spec": {"ingress": [{}]}}']
- kubectl: [patch, networkpolicy, team, --type=json, -p, '[{"op": "remove", "path": "/spec/ingress/0/from/0/namespaceSelector"}]']
- expect:
  - {get: networkpolicy/closed, path: .spec.ingress, is: ""}
  - {get: networkpolicy/team, path: '.spec.ingress[0].from[0].namespaceSelector', is: "{}"}
  - {get: application/opened-policy, path: .status.sync.status, is: Synced}
