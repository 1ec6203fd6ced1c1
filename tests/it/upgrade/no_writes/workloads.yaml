# The resources of each Application. Any full sync creates the hooks and the Job `import` again.
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 1
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    # The API server stores this CPU request as 500m.
    spec: {containers: [{name: main, image: 'web:1', resources: {requests: {cpu: 0.5}}}]}
---
apiVersion: batch/v1
kind: Job
metadata: {name: seed}
spec: {template: {spec: {restartPolicy: Never, containers: [{name: main, image: 'seed:1'}]}}}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: import
  annotations: {argocd.argoproj.io/sync-options: 'Force=true,Replace=true'}
spec: {template: {spec: {restartPolicy: Never, containers: [{name: main, image: 'import:1'}]}}}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: migrate
  annotations: {argocd.argoproj.io/hook: PreSync}
spec: {template: {spec: {restartPolicy: Never, containers: [{name: main, image: 'migrate:1'}]}}}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: notify
  annotations: {argocd.argoproj.io/hook: PostSync}
spec: {template: {spec: {restartPolicy: Never, containers: [{name: main, image: 'notify:1'}]}}}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: probe-release}
data: {source: git}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: probe-new-hub}
data: {source: git}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: probe-new-agent}
data: {source: git}
