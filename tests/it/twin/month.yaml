# The changes of an ordinary month. Each has its own Application and repository, in which another Application is broken.
# `before` and `after` are the manifests, `spec` is a patch of the Application, and `until` describes the result.
selector:
  before:
    - &web
      apiVersion: apps/v1
      kind: Deployment
      metadata: {name: web}
      spec:
        selector: {matchLabels: {app: web}}
        template: {metadata: {labels: {app: web, tier: front}}, spec: {containers: [{name: main, image: 'web:1'}]}}
  after:
    - <<: *web
      spec:
        selector: {matchLabels: {tier: front}}
        template: {metadata: {labels: {app: web, tier: front}}, spec: {containers: [{name: main, image: 'web:1'}]}}
  until: {path: /apis/apps/v1/namespaces/$APP/deployments/web, field: /spec/selector/matchLabels/tier, is: front}
job-template:
  before:
    - &job
      apiVersion: batch/v1
      kind: Job
      metadata: {name: migrate}
      spec: {template: {spec: {restartPolicy: Never, containers: [{name: main, image: 'job:1'}]}}}
  after:
    - &new-job
      <<: *job
      spec: {template: {spec: {restartPolicy: Never, containers: [{name: main, image: 'job:2'}]}}}
  until: &ran {path: /apis/batch/v1/namespaces/$APP/jobs/migrate, field: /spec/template/spec/containers/0/image, is: 'job:2'}
claim-template:
  before:
    - apiVersion: apps/v1
      kind: StatefulSet
      metadata: {name: db}
      spec: &db
        replicas: 0
        serviceName: db
        selector: {matchLabels: {app: db}}
        template: {metadata: {labels: {app: db}}, spec: {containers: [{name: main, image: 'db:1'}]}}
        volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}]
  after:
    - apiVersion: apps/v1
      kind: StatefulSet
      metadata: {name: db}
      spec:
        <<: *db
        volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 2Gi}}}}]
  until: {path: /apis/apps/v1/namespaces/$APP/statefulsets/db, field: /spec/volumeClaimTemplates/0/spec/resources/requests/storage, is: 2Gi}
hook:
  before:
    - &one {apiVersion: v1, kind: ConfigMap, metadata: {name: settings}, data: {version: one}}
    - {<<: *job, metadata: &hook {name: migrate, annotations: {argocd.argoproj.io/hook: PreSync}}}
  after:
    - &two {<<: *one, data: {version: two}}
    - {<<: *new-job, metadata: *hook}
  until: *ran
rename:
  before: &seven
    - {<<: *one, metadata: {name: a}}
    - {<<: *one, metadata: {name: b}}
    - {<<: *one, metadata: {name: c}}
    - {<<: *one, metadata: {name: d}}
    - {<<: *one, metadata: {name: e}}
    - {<<: *one, metadata: {name: f}}
    - {<<: *one, metadata: {name: g}}
  after:
    - {<<: *one, metadata: {name: shop-a}}
    - {<<: *one, metadata: {name: shop-b}}
    - {<<: *one, metadata: {name: shop-c}}
    - {<<: *one, metadata: {name: shop-d}}
    - {<<: *one, metadata: {name: shop-e}}
    - {<<: *one, metadata: {name: shop-f}}
    - {<<: *one, metadata: {name: shop-g}}
  until: &pruned {path: /api/v1/namespaces/$APP/configmaps/g, field: /kind, is: null}
namespace:
  before: *seven
  after: *seven
  spec: {destination: {namespace: $APP-new}}
  until: *pruned
  # A misspelt namespace looks the same.
  approvals: 1
certificate:
  before: [*one, {apiVersion: cert-manager.io/v1, kind: Certificate, metadata: {name: web}}]
  after: [*one]
  until: {path: /apis/cert-manager.io/v1/namespaces/$APP/certificates/web, field: /kind, is: null}
project:
  before: [*one]
  after: [*two]
  spec: {project: other}
  until: &updated {path: /api/v1/namespaces/$APP/configmaps/settings, field: /data/version, is: two}
repository:
  before: [*one]
  after: [*two]
  repository: repository-new
  until: *updated
branch:
  before: [*one]
  after: [*two]
  branch: trunk
  until: *updated
force-push:
  before: [*one]
  after: [*two]
  force-push: true
  until: *updated
split:
  before: [{<<: *one, metadata: {name: stays}}, *one]
  after: [{<<: *one, metadata: {name: stays}}]
  split: [*two]
  until: *updated
larger-claim:
  before:
    - &class {apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: $APP}, provisioner: twin.test, allowVolumeExpansion: true}
    - &volume
      apiVersion: v1
      kind: PersistentVolume
      metadata: {name: $APP}
      spec: {storageClassName: $APP, accessModes: [ReadWriteOnce], capacity: {storage: 1Gi}, csi: {driver: twin.test, volumeHandle: unused}}
    - &claim
      apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: data}
      spec: {storageClassName: $APP, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
  # Only a bound claim can grow.
  ready: {path: /api/v1/namespaces/$APP/persistentvolumeclaims/data, field: /status/phase, is: Bound}
  after:
    - *class
    - *volume
    - <<: *claim
      spec: {storageClassName: $APP, accessModes: [ReadWriteOnce], resources: {requests: {storage: 2Gi}}}
  until: {path: /api/v1/namespaces/$APP/persistentvolumeclaims/data, field: /spec/resources/requests/storage, is: 2Gi}
operator:
  before:
    - *one
    - {<<: *web, metadata: {name: operator}}
    - {apiVersion: v1, kind: ServiceAccount, metadata: {name: operator}}
    - {apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: $APP}, rules: [{apiGroups: [''], resources: [pods], verbs: [get]}]}
  after: [*one]
  until: {path: /apis/rbac.authorization.k8s.io/v1/clusterroles/$APP, field: /kind, is: null}
