title: A hook replaces an unmanaged object of the same name
steps:
- commit: first
- operation: Succeeded
- kubectl: [create, job, migrate, "--image=shop/old:1"]
- expect:
  - {get: job/migrate, path: .status.succeeded, is: "1"}
- commit: second
- operation: Succeeded
- expect:
  - {get: job/migrate, path: ".spec.template.spec.containers[0].image", is: "shop/migrate:2"}
