apiVersion: v1
kind: ConfigMap
metadata: {name: a}
data: {a: "1"}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: b}
data: {a: "1"}
