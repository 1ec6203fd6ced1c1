httpRoute:
  enabled: true
  host: windlass.example.com
  parentRefs: [{name: public, namespace: gateways, sectionName: https}]
networkPolicy:
  httpFrom: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: gateways}}}]
