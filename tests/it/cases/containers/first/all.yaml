apiVersion: v1
kind: ConfigMap
metadata: {name: a}
data: {a: "1"}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: b}
data: {a: "1"}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: c}
data: {a: "1"}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: d}
data: {a: "1"}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: e}
data: {a: "1"}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: used, namespace: containers-used}
data: {a: "1"}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: vaults.containers.example.com}
spec:
  group: containers.example.com
  scope: Namespaced
  names: {kind: Vault, plural: vaults}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
---
apiVersion: v1
kind: Namespace
metadata: {name: containers-used}
---
apiVersion: v1
kind: Namespace
metadata: {name: containers-kept}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: kept, namespace: containers-kept, annotations: {argocd.argoproj.io/sync-options: Prune=false}}
---
apiVersion: v1
kind: Namespace
metadata: {name: containers-empty}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: inside, namespace: containers-empty}
data: {a: "1"}
