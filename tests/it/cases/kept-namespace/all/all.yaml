apiVersion: v1
kind: Namespace
metadata: {name: kept-namespace-own}
---
apiVersion: v1
kind: Namespace
metadata: {name: kept-namespace-claim}
---
apiVersion: v1
kind: Namespace
metadata: {name: kept-namespace-empty}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: kept, namespace: kept-namespace-own, annotations: {argocd.argoproj.io/sync-options: Delete=false}}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: deleted, namespace: kept-namespace-own}
