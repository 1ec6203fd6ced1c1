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
