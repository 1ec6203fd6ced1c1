# Sample objects. Fields whose name starts with a question mark are optional, and the test includes them at random.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
  ?labels: {app: web, tier: front}
  ?annotations: {note: "a: b", empty: ""}
spec:
  ?replicas: 2
  ?minReadySeconds: 3
  ?revisionHistoryLimit: 4
  ?progressDeadlineSeconds: 300
  ?strategy: {type: RollingUpdate, rollingUpdate: {?maxSurge: 1, ?maxUnavailable: 25%}}
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web, ?tier: front}, ?annotations: {checksum: abc}}
    spec:
      ?serviceAccountName: web
      ?terminationGracePeriodSeconds: 20
      ?priorityClassName: ""
      ?nodeSelector: {disk: fast}
      ?securityContext: {runAsNonRoot: true, runAsUser: 1000, ?fsGroup: 2000}
      ?tolerations: [{key: spot, operator: Exists, effect: NoSchedule}]
      ?affinity: {podAntiAffinity: {preferredDuringSchedulingIgnoredDuringExecution: [{weight: 10, podAffinityTerm: {topologyKey: zone, labelSelector: {matchLabels: {app: web}}}}]}}
      ?topologySpreadConstraints: [{maxSkew: 1, topologyKey: zone, whenUnsatisfiable: ScheduleAnyway, labelSelector: {matchLabels: {app: web}}}]
      ?initContainers: [{name: migrate, image: "shop/migrate:1", ?command: [sh, -c, "true"]}]
      containers:
      - name: main
        image: shop/web:1
        ?imagePullPolicy: Always
        ?command: [web, --port, "8080"]
        ?args: []
        ?env: [{name: A, value: "1"}, {name: EMPTY, value: ""}, {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}]
        ?envFrom: [{configMapRef: {name: settings, ?optional: true}}]
        ?ports: [{containerPort: 8080, ?name: http}, {containerPort: 9090, ?protocol: TCP}]
        ?resources: {?requests: {cpu: 100m, memory: 128Mi}, ?limits: {cpu: "1", memory: 1024Mi}}
        ?readinessProbe: {httpGet: {path: /ready, port: 8080, ?scheme: HTTP}, ?periodSeconds: 5}
        ?livenessProbe: {exec: {command: [check]}, ?initialDelaySeconds: 30}
        ?volumeMounts: [{name: cache, mountPath: /cache}]
        ?securityContext: {?allowPrivilegeEscalation: false, ?readOnlyRootFilesystem: true, ?capabilities: {drop: [ALL]}}
      - {name: side, image: "shop/side:1", ?resources: {requests: {cpu: 0.5}}}
      volumes: [{name: cache, emptyDir: {?sizeLimit: 1Gi}}, {name: conf, configMap: {name: settings, ?defaultMode: 420, ?items: [{key: a, path: a}]}}]
---
apiVersion: v1
kind: Service
metadata: {name: web, ?labels: {app: web}}
spec:
  ?type: ClusterIP
  ?selector: {app: web}
  ?sessionAffinity: ClientIP
  ?publishNotReadyAddresses: true
  ?internalTrafficPolicy: Cluster
  ports: [{port: 80, name: http, ?targetPort: http, ?protocol: TCP}, {port: 9090, name: metrics, ?targetPort: 9090, ?appProtocol: http}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: settings}
?data: {a: "1", empty: "", text: "line\nline\n"}
?binaryData: {b: AAEC}
---
apiVersion: v1
kind: Secret
metadata: {name: keys}
?type: Opaque
?data: {a: MQ==}
?stringData: {b: two}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: nightly}
spec:
  schedule: "0 3 * * *"
  ?timeZone: Europe/Berlin
  ?suspend: true
  ?concurrencyPolicy: Forbid
  ?startingDeadlineSeconds: 100
  ?successfulJobsHistoryLimit: 1
  jobTemplate:
    spec:
      ?backoffLimit: 2
      ?activeDeadlineSeconds: 600
      ?ttlSecondsAfterFinished: 60
      template: {spec: {restartPolicy: Never, containers: [{name: job, image: "shop/job:1", ?env: [{name: A, value: "1"}]}]}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: ledger}
spec:
  serviceName: ledger
  ?replicas: 1
  ?podManagementPolicy: Parallel
  ?updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: 0}}
  ?persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Delete}
  selector: {matchLabels: {app: ledger}}
  template: {metadata: {labels: {app: ledger}}, spec: {containers: [{name: main, image: "shop/ledger:1"}]}}
  ?volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web, ?annotations: {class: x}}
spec:
  ?ingressClassName: nginx
  ?tls: [{hosts: [shop.example.com], secretName: keys}]
  rules: [{?host: shop.example.com, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: web}
spec:
  podSelector: {?matchLabels: {app: web}}
  ?policyTypes: [Ingress]
  ?ingress: [{?from: [{namespaceSelector: {matchLabels: {team: shop}}}], ports: [{port: 80, ?protocol: TCP}]}]
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: web}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}
  ?minReplicas: 2
  maxReplicas: 5
  ?metrics: [{type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 70}}}, {type: Resource, resource: {name: memory, target: {type: AverageValue, averageValue: 500Mi}}}]
  ?behavior: {scaleDown: {stabilizationWindowSeconds: 60}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: web}
spec: {minAvailable: 50%, selector: {matchLabels: {app: web}}, ?unhealthyPodEvictionPolicy: AlwaysAllow}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: reader}
?rules: [{apiGroups: [""], resources: [pods, pods/log], verbs: [get, list], ?resourceNames: [web]}]
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: cache}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 2048Mi}}, ?storageClassName: fast, ?volumeMode: Filesystem}
