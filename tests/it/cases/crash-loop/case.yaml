title: A crashing container makes its workload Degraded, and the health message names the container
steps:
- commit: all
- expect:
  - {get: application/crash-loop, path: .status.health.status, is: Degraded}
  - {get: application/crash-loop, path: .status.health.message, contains: "container web of web-"}
