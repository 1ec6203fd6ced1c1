# Values of the chart windlass-hub. The manual lists them in reference/hub-chart.md, and has examples in
# how-to/install-on-kubernetes.md.

# Number of hubs, at most 7. Three hubs tolerate one failure, and five tolerate two.
replicas: 3

image:
  repository: registry.example.com/windlass-hub
  # Default: the chart's appVersion.
  tag: ""
  # Takes precedence over the tag.
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The key that encrypts data at rest. Without a Secret of your own, the hubs generate one.
operatorKey:
  existingSecret: ""
  key: key

# The first password of the account `admin`, as plain text or as a bcrypt hash. Without a Secret of your own, the hubs generate one.
adminPassword:
  existingSecret: ""
  key: password

# The secret of Git webhooks, which are disabled without it.
webhook:
  existingSecret: ""
  key: secret

# The API and the web UI over HTTPS.
api:
  # HOST:PORT at which users reach this Service from outside of the cluster. Do not list an Ingress here.
  addresses: []
  tls:
    # A Secret of the type kubernetes.io/tls. Without it, the hubs use only certificates of their own authority.
    existingSecret: ""
  service:
    type: ClusterIP
    port: 7443
    annotations: {}
    # Further fields of the Service's spec, such as loadBalancerSourceRanges.
    spec: {}

# The connections of agents, which use QUIC (UDP) or TLS over TCP, and cannot pass through an Ingress that terminates TLS.
agents:
  # HOST:PORT at which the agents of other clusters reach this Service.
  addresses: []
  # Disconnects the Service from the hubs, so that no agent can connect.
  blocked: false
  # Also serves the port on TCP, for agents that cannot use UDP. Turn it off if your load balancer supports only one protocol.
  tcp: true
  service:
    type: ClusterIP
    port: 7443
    annotations: {}
    spec: {}

# The API and the web UI over plain HTTP, for a proxy that terminates TLS. The Ingress turns this on.
http:
  enabled: false
  # Addresses or CIDRs of the proxies whose X-Forwarded-For header is trusted.
  trustedProxies: []
  # The path that the Ingress or the HTTPRoute forwards, such as /argocd. Also set server.rootpath in argocd-cmd-params-cm to it.
  path: ""

ingress:
  enabled: false
  host: ""
  className: ""
  # Default: the Ingress controller's certificate.
  tlsSecret: ""
  annotations: {}

# A route of the Gateway API. The Gateway terminates TLS.
httpRoute:
  enabled: false
  host: ""
  parentRefs: []
  annotations: {}

# Runs Dex, which the hubs serve at /api/dex and use for single sign-on unless argocd-cm has oidc.config.
dex:
  enabled: false
  # The text of dex.config in Argo CD's argocd-cm.
  config: ""
  # The value of `url` in argocd-cm. Default: https://INGRESS_HOST, followed by http.path.
  url: ""
  additionalUrls: []
  # The Secret with the keys that the configuration refers to as $KEY.
  existingSecret: ""
  image: ghcr.io/dexidp/dex:v2.45.0
  resources:
    requests:
      cpu: 10m
      memory: 64Mi
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []

# IP families of the Services. By default, the Services for users and agents use all families of the cluster.
ipFamilies: []

# Runs an agent for the Cluster `in-cluster`, with permission to manage this whole Kubernetes cluster. Accepts all values of the chart
# windlass-agent.
agent:
  enabled: false
  clusterName: in-cluster
  hubs:
    - '{{ include "windlass-hub.name" . }}-agents.{{ .Release.Namespace }}.svc:7443'
  token:
    existingSecret: '{{ include "windlass-hub.name" . }}-in-cluster'
    key: token
    rootPinKey: root-pin

persistence:
  size: 10Gi
  # Default: the cluster's default StorageClass.
  storageClass: ""
  annotations: {}

backup:
  # A cron expression in UTC. Needs a claim, a bucket or both.
  schedule: ""
  keep: 30
  # A ReadWriteMany PersistentVolumeClaim, which all hubs mount at /backups.
  existingClaim: ""
  s3:
    bucket: ""
    prefix: ""
    endpoint: ""
    region: ""
    # A Secret with the keys AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. Not needed with workload identity.
    existingSecret: ""

# Makes new hubs wait for a restored backup instead of creating an empty installation.
awaitRestore: false

# The namespace of settings and AppProjects on the hub. It cannot be changed after the installation. The default is `argocd`.
controlNamespace: ""

# `json` or `text`.
logFormat: json

# Config management plugins.
plugins:
  # Containers that run /var/run/argocd/argocd-cmp-server, like `repoServer.extraContainers` of Argo CD's chart.
  sidecars: []
  # The `spec` of each plugin by name, like `configs.cmp.plugins`. The volume `argocd-cmp-cm` has each as NAME.yaml.
  definitions: {}
  # The image from which argocd-cmp-server is copied for the sidecars.
  argocdImage: quay.io/argoproj/argocd:v3.4.3

# Further keys of the hub's configuration file, such as `git: {poll_seconds: 60}`.
config: {}

metrics:
  enabled: true
  # Needs the Prometheus Operator.
  serviceMonitor:
    enabled: false
    interval: 30s
    labels: {}

podDisruptionBudget:
  enabled: true

# Only hubs can reach the port for Raft. Each list has NetworkPolicy peers, and an empty list allows every source.
networkPolicy:
  enabled: true
  apiFrom: []
  agentsFrom: []
  # Must not be empty if the hubs serve plain HTTP. List only the proxy.
  httpFrom: []
  metricsFrom:
    - namespaceSelector: {}
  # If set, the hubs can reach only each other, DNS and these destinations, which must include the Kubernetes API.
  egress: []

serviceAccount:
  create: true
  # Default: the name of the StatefulSet.
  name: ""
  annotations: {}
rbac:
  create: true

# There is no default limit, because memory use grows with the fleet.
resources:
  requests:
    cpu: 100m
    memory: 256Mi

# On OpenShift, the chart omits each ID that is 65532.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]

# Time for which a restarted hub must be ready before a rolling update continues.
minReadySeconds: 10
priorityClassName: ""
nodeSelector: {}
tolerations: []
affinity: {}
# Default: spread over nodes and zones where possible.
topologySpreadConstraints: []

commonLabels: {}
podLabels: {}
podAnnotations: {}
extraEnv: []
extraEnvFrom: []
extraVolumes: []
extraVolumeMounts: []
extraInitContainers: []
extraContainers: []
