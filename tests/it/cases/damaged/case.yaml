title: A corrupted manifest file prunes nothing until the file is deleted
steps:
- commit: first
- operation: Succeeded
- commit: second
- expect:
  - {get: application/damaged, path: .status.sync.status, is: Unknown}
  - {get: application/damaged, path: ".status.conditions[*].message", contains: prices.yaml cannot be read}
- lasting:
    seconds: 2
    expect:
    - {get: configmap/prices, path: .data.currency, is: eur}
- commit: cut
- windlass: [app, get, damaged, --refresh]
- expect:
  - {get: application/damaged, path: .status.sync.status, is: Unknown}
  - {get: configmap/prices, path: .data.currency, is: eur}
- commit: page
- windlass: [app, get, damaged, --refresh]
- expect:
  - {get: application/damaged, path: .status.sync.status, is: Unknown}
  - {get: configmap/prices, path: .data.currency, is: eur}
- commit: values
- windlass: [app, get, damaged, --refresh]
- expect:
  - {get: application/damaged, path: .status.sync.status, is: Unknown}
- lasting:
    seconds: 2
    expect:
    - {get: configmap/prices, path: .data.currency, is: eur}
- commit: third
- expect:
  - {get: configmap/prices, is: ""}
