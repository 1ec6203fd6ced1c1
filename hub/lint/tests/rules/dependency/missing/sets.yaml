apiVersion: argoproj.io/v1alpha1
kind: ApplicationSet
metadata:
  name: blog
  namespace: argocd
spec:
  generators:
    - clusters: {}
  template:
    metadata:
      name: "blog-{{name}}"
      annotations:
        windlass.io/depends-on: "crds-{{name}}, cache-{{name}}"
    spec:
      project: default
      source: {repoURL: https://git.example.com/fleet, path: blog}
      destination: {name: "{{name}}", namespace: blog}
---
apiVersion: argoproj.io/v1alpha1
kind: ApplicationSet
metadata:
  name: crds
  namespace: argocd
spec:
  generators:
    - clusters: {}
  template:
    metadata:
      name: "crds-{{name}}"
      annotations:
        windlass.io/depends-on: ""
    spec:
      project: default
      source: {repoURL: https://git.example.com/fleet, path: crds}
      destination: {name: "{{name}}", namespace: crds}
