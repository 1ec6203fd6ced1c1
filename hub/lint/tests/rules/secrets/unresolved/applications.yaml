apiVersion: argoproj.io/v1alpha1
kind: Application
metadata: {name: shop}
spec:
  source: {repoURL: 'https://git.example.com/gitops.git', path: shop}
  destination: {name: east, namespace: shop}
---
apiVersion: argoproj.io/v1alpha1
kind: Application
metadata:
  name: allowed
  annotations: {windlass.io/allow-unresolved-secrets: 'true'}
spec:
  source: {repoURL: 'https://git.example.com/gitops.git', path: allowed}
  destination: {name: east, namespace: allowed}
---
apiVersion: argoproj.io/v1alpha1
kind: Application
metadata: {name: redis}
spec:
  source:
    repoURL: https://charts.example.com/stable
    chart: redis
    targetRevision: 17.x
    helm: {valueFiles: [east.yaml, 'secrets://secrets.yaml', 's3://bucket/values.yaml']}
  destination: {name: east, namespace: redis}
