apiVersion: v1
kind: ConfigMap
metadata: {name: argocd-cm}
data:
  url: https://hub.example.com
  resource.exclusion: "[]"
  ga.anonymizeusers: "true"
---
apiVersion: v1
kind: ConfigMap
metadata: {name: argocd-cmd-params-cm}
data:
  server.insecure: "true"
---
apiVersion: v1
kind: Secret
metadata:
  name: east
  labels: {argocd.argoproj.io/secret-type: cluster}
stringData:
  server: https://east.example.com
  shard: "2"
