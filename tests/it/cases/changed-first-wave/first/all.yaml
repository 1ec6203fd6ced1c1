apiVersion: apps/v1
kind: Deployment
metadata: {name: api}
spec:
  selector: {matchLabels: {app: api}}
  template:
    metadata: {labels: {app: api}}
    spec: {containers: [{name: api, image: "shop/api:3"}]}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: prices, annotations: {argocd.argoproj.io/sync-wave: "1"}}
data: {currency: eur}
