apiVersion: argoproj.io/v1alpha1
kind: AppProject
metadata:
  name: shop
  annotations: {windlass.io/sops-keys: cluster}
spec:
  sourceRepos: ['*']
  destinations: [{name: '*', namespace: shop}]
---
apiVersion: argoproj.io/v1alpha1
kind: Application
metadata: {name: shop-east}
spec:
  project: shop
  source: {repoURL: 'https://git.example.com/gitops.git', path: shop}
  destination: {name: east, namespace: shop}
---
apiVersion: argoproj.io/v1alpha1
kind: Application
metadata: {name: shop-west}
spec:
  project: shop
  source: {repoURL: 'https://git.example.com/gitops.git', path: shop}
  destination: {name: west, namespace: shop}
