title: A field that is added with kubectl apply to a managed object is removed again
steps:
- commit: all
- operation: Succeeded
- kubectl: [apply, -f, it/cases/applied-over/by-hand.yaml]
- expect:
  - {get: configmap/prices, path: .data.byhand, is: ""}
  - {get: configmap/prices, path: .data.currency, is: eur}
