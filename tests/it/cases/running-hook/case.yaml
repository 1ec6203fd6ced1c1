title: A running hook finishes before a newer commit is synced, and that commit runs the hook again
steps:
- commit: first
- expect:
  - {get: pods, path: ".items[*].status.phase", is: Running}
- remember: {first: {get: job/schema, path: .metadata.uid}, pod: {get: pods, path: ".items[0].metadata.name"}}
- commit: second
- lasting:
    seconds: 5
    expect:
    - {get: job/schema, path: .metadata.uid, is: $first}
    - {get: job/schema, path: .metadata.deletionTimestamp, is: ""}
- kubectl: [patch, pod, $pod, --subresource=status, --type=merge, -p, '{"status": {"phase": "Succeeded"}}']
- expect:
  - {get: configmap/prices, path: .data.currency, is: eur}
  - {get: job/schema, path: .metadata.uid, is-not: $first}
