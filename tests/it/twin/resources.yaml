# The resources that a history can deploy, by name, and the fields that it can edit, with the values that the generator picks.
# In a list, a path selects the item with that name. $APP and $GROUP differ between the two products. `default` is the API server's.
#
# use: optional    commits set and remove the field, and hotfixes set it (the default)
#      required    as optional, but it is never removed
#      git         only commits set and remove it
#      immutable   the API server refuses a change
#      scripted    only particular episodes set it
settings:
  plural: configmaps
  manifest: {apiVersion: v1, kind: ConfigMap, data: {mode: plain}}
  fields:
    mode: {path: [data, mode], values: [plain, fast, ''], use: required}
    colour: {path: [data, colour], values: [red, blue, '']}
    label: &label {path: [metadata, labels, tier], values: [gold, silver]}
    note: &note {path: [metadata, annotations, example.com/note], values: [first, second]}
    wave: &wave {path: [metadata, annotations, argocd.argoproj.io/sync-wave], values: ['-1', '1'], use: git}
    options: &options
      path: &sync-options [metadata, annotations, argocd.argoproj.io/sync-options]
      values: [Replace=true, ServerSideApply=true, Prune=false, Delete=false, PruneLast=true, Force=true, Validate=false]
      use: git
password:
  plural: secrets
  manifest: {apiVersion: v1, kind: Secret, type: Opaque, data: {user: c2hvcA==}}
  fields:
    token: {path: [data, token], values: [b25l, dHdv]}
    type: {path: [type], values: [Opaque, example.com/token], use: immutable}
    hook: &hook {path: [metadata, annotations, argocd.argoproj.io/hook], values: [], use: scripted}
    label: *label
    options: *options
web:
  plural: deployments
  manifest:
    apiVersion: apps/v1
    kind: Deployment
    spec:
      selector: {matchLabels: {app: web}}
      template:
        metadata: {labels: {app: web, track: stable}}
        spec: {containers: [{name: web, image: 'web:1', env: [{name: PORT, value: http}]}]}
  fields:
    image: {path: [spec, template, spec, containers, web, image], values: ['web:1', 'web:2', 'web:3'], use: required}
    debug: {path: [spec, template, spec, containers, web, env, DEBUG], values: [{value: all}, {value: none}]}
    args: {path: [spec, template, spec, containers, web, args], values: [[serve], [serve, --quiet]]}
    cpu: {path: [spec, template, spec, containers, web, resources, limits, cpu], values: [500m, '0.25']}
    escalation: {path: [spec, template, spec, containers, web, securityContext, allowPrivilegeEscalation], values: [true, false]}
    sidecar: {path: [spec, template, spec, containers, proxy], values: [{image: 'proxy:1'}, {image: 'proxy:2', args: [run]}]}
    tolerations: {path: [spec, template, spec, tolerations], values: [[{key: spot, operator: Exists}], [{key: gpu, operator: Exists}]]}
    grace: {path: [spec, template, spec, terminationGracePeriodSeconds], values: [0, 30, 60], default: 30}
    replicas: {path: [spec, replicas], values: [1, 2], default: 1}
    selector: {path: [spec, selector, matchLabels], values: [{app: web}, {app: web, track: stable}], use: immutable}
    label: *label
    note: *note
    wave: *wave
    options: *options
front:
  plural: services
  manifest: {apiVersion: v1, kind: Service, spec: {selector: {app: front}, ports: [{name: http, port: 80}]}}
  fields:
    metrics: {path: [spec, ports, metrics], values: [{port: 9090}, {port: 9090, targetPort: 9091}]}
    target: {path: [spec, ports, http, targetPort], values: [8080, http], default: 80}
    unready: {path: [spec, publishNotReadyAddresses], values: [true]}
    track: {path: [spec, selector, track], values: [stable, canary], use: git}
    note: *note
    wave: *wave
    options: *options
support:
  plural: rolebindings
  manifest:
    apiVersion: rbac.authorization.k8s.io/v1
    kind: RoleBinding
    roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: edit}
    subjects: [{apiGroup: rbac.authorization.k8s.io, kind: Group, name: support}]
  fields:
    role: {path: [roleRef, name], values: [edit, view], use: immutable}
    helpdesk: {path: [subjects, helpdesk], values: [{apiGroup: rbac.authorization.k8s.io, kind: Group}]}
    label: *label
claim:
  plural: persistentvolumeclaims
  manifest:
    apiVersion: v1
    kind: PersistentVolumeClaim
    spec: {storageClassName: $APP, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
  fields:
    label: *label
    note: *note
    options: {path: *sync-options, values: [Prune=false, Delete=false, ServerSideApply=true], use: git}
bucket:
  plural: buckets
  manifest: {apiVersion: $GROUP/v1, kind: Bucket, spec: {region: north}}
  fields:
    region: {path: [spec, region], values: [north, south], use: required}
    access: {path: [spec, access], values: [public, private]}
    class: {path: [spec, class], values: [standard, cold], default: standard}
    readers: {path: [spec, readers], values: [[ann], [bob, ann]]}
    version: {path: [apiVersion], values: [], use: scripted}
    backup: {path: [spec, backup], values: [], use: scripted}
    label: *label
    wave: *wave
    options: *options
migrate:
  plural: jobs
  manifest:
    apiVersion: batch/v1
    kind: Job
    metadata: {annotations: {argocd.argoproj.io/sync-options: 'Replace=true,Force=true'}}
    spec: &job {backoffLimit: 0, template: {spec: {restartPolicy: Never, containers: [{name: job, image: 'job:1'}]}}}
  fields:
    image: {path: &job-image [spec, template, spec, containers, job, image], values: ['job:1', 'job:2'], use: immutable}
    hook: *hook
    label: {path: [metadata, labels, tier], values: [gold, silver], use: git}
    wave: *wave
    options: {path: *sync-options, values: ['Replace=true,Force=true', Force=true], use: git}
hook:
  plural: jobs
  manifest: {apiVersion: batch/v1, kind: Job, metadata: {annotations: {argocd.argoproj.io/hook: PreSync}}, spec: *job}
  fields:
    phase: {path: [metadata, annotations, argocd.argoproj.io/hook], values: [PreSync, Sync, PostSync, SyncFail], use: required}
    cleanup:
      path: [metadata, annotations, argocd.argoproj.io/hook-delete-policy]
      values: [BeforeHookCreation, 'BeforeHookCreation,HookSucceeded', 'BeforeHookCreation,HookFailed']
    image: {path: *job-image, values: ['job:1', 'job:2'], use: required}
    wave: *wave
