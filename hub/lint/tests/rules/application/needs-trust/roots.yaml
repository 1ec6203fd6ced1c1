apiVersion: argoproj.io/v1alpha1
kind: Application
metadata: {name: root, namespace: gitops}
spec:
  project: default
  source: {repoURL: https://git.example.com/gitops.git, path: projects}
  destination: {server: https://kubernetes.default.svc, namespace: gitops}
---
apiVersion: argoproj.io/v1alpha1
kind: Application
metadata: {name: annotated, namespace: gitops}
spec:
  project: platform
  source: {repoURL: https://git.example.com/gitops.git, path: projects}
  destination: {server: https://kubernetes.default.svc, namespace: gitops}
---
apiVersion: argoproj.io/v1alpha1
kind: Application
metadata: {name: trusted, namespace: gitops}
spec:
  project: admins
  source: {repoURL: https://git.example.com/gitops.git, path: settings}
  destination: {server: https://kubernetes.default.svc, namespace: gitops}
---
apiVersion: argoproj.io/v1alpha1
kind: Application
metadata: {name: configuration, namespace: gitops}
spec:
  project: platform
  source: {repoURL: https://git.example.com/gitops.git, path: settings}
  destination: {server: https://kubernetes.default.svc, namespace: gitops}
---
apiVersion: argoproj.io/v1alpha1
kind: AppProject
metadata:
  name: platform
  namespace: gitops
  annotations: {windlass.io/child-projects: 'sh*'}
spec: {sourceRepos: ['*'], destinations: [{server: '*', namespace: '*'}]}
