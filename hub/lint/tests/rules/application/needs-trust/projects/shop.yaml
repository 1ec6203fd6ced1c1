apiVersion: argoproj.io/v1alpha1
kind: AppProject
metadata: {name: shop, namespace: gitops}
spec: {sourceRepos: ['*']}
