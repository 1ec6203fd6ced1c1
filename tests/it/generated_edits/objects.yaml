# The objects whose fields are edited. The test names each copy. Every field costs about three copies, so add only new shapes.
apiVersion: apps/v1
kind: Deployment
spec:
  replicas: 0
  paused: true
  strategy: {rollingUpdate: {maxSurge: 2}}
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      automountServiceAccountToken: false
      initContainers: [{name: migrate, image: "migrate:1"}, {name: warm, image: "warm:1"}]
      containers:
      - name: web
        image: "web:1"
        args: [--first, --second]
        env: [{name: VERSION, value: "1.1"}, {name: DEBUG, value: "true"}]
        ports: [{containerPort: 8080, protocol: UDP}]
        resources: {limits: {cpu: 500m, memory: 1Gi}}
        securityContext: {allowPrivilegeEscalation: true, runAsUser: 1000}
        readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 5}
---
apiVersion: apps/v1
kind: StatefulSet
spec:
  replicas: 0
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      hostNetwork: false
      containers: [{name: db, image: "db:1", volumeMounts: [{name: data, mountPath: /data, readOnly: true}]}]
      tolerations: [{key: disk, operator: Exists, effect: NoSchedule}]
      volumes: [{name: scratch, emptyDir: {}}, {name: keys, secret: {secretName: keys, optional: true}}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: batch/v1
kind: CronJob
spec:
  schedule: 0 0 1 1 *
  suspend: true
  jobTemplate:
    spec:
      backoffLimit: 2
      template: {spec: {restartPolicy: Never, containers: [{name: job, image: "job:1"}]}}
---
apiVersion: v1
kind: Service
spec:
  selector: {app: none, tier: front}
  ports: [{name: http, port: 80, targetPort: 8080}, {name: dns, port: 53, protocol: UDP}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
spec:
  tls: [{hosts: [shop1.example.org], secretName: shop}]
  rules:
  - host: shop1.example.org
    http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
spec:
  podSelector: {}
  ingress: [{from: [{namespaceSelector: {}, podSelector: {matchLabels: {app: web}}}], ports: [{port: 80}]}]
  egress: [{}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
spec: {maxUnavailable: 1, selector: {matchLabels: {app: none}}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
rules: [{apiGroups: [""], resources: [secrets], resourceNames: [keys], verbs: [get, list]}]
---
apiVersion: v1
kind: ServiceAccount
automountServiceAccountToken: true
imagePullSecrets: [{name: first}, {name: second}]
---
apiVersion: v1
kind: ConfigMap
metadata:
  labels: {version: "1.1"}
  annotations: {example.org/size: 1Gi}
data: {workers: "2", script: "start\nwait\n"}
---
apiVersion: v1
kind: Secret
data: {password: c2VjcmV0}
stringData: {version: "1.1"}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
webhooks:
- name: check.example.org
  admissionReviewVersions: [v1]
  sideEffects: None
  failurePolicy: Ignore
  clientConfig: {service: {namespace: none, name: none}}
  # No edit makes this rule match a resource that exists, so the webhook is never called.
  rules: [{apiGroups: [none.example.org], apiVersions: [v1], operations: [CREATE], resources: [nothings], scope: Cluster}]
---
apiVersion: tests.windlass.io/v1
kind: Gateway
spec:
  enabled: false
  comment: "1.1"
  limit: 2
  tls: {version: "1.1"}
  listeners: [{id: 1, weight: 5}, {id: 3, protocol: TCP}]
  zones: [east, west]
  routes: [{name: cart, retries: 1}, {name: search}]
  selector: {app: web, tier: front}
---
apiVersion: tests.windlass.io/v1
kind: Document
spec:
  enabled: true
  ratio: 0.5
  # The next integer is the first that a float cannot represent.
  serial: 9007199254740992
  resources: {limits: {memory: 1Gi}}
  containers: [{name: first, timeout: 1h}, {name: second}]
  matrix: [[1], []]
