apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: rollouts.argoproj.io}
spec:
  group: argoproj.io
  scope: Namespaced
  names: {kind: Rollout, plural: rollouts}
  versions:
  - {name: v1alpha1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}
---
apiVersion: argoproj.io/v1alpha1
kind: Rollout
metadata: {name: same}
spec: {template: {spec: {containers: [{name: main, tty: false, resources: {limits: {cpu: 1000m}}}, {name: proxy}]}}}
---
apiVersion: argoproj.io/v1alpha1
kind: Rollout
metadata: {name: changed}
spec: {template: {spec: {containers: [{name: main, resources: {limits: {cpu: 1000m}}}]}}}
