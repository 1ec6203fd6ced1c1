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
metadata: {name: gone}
data: {a: "1"}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: ledger}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
