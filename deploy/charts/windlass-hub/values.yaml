# Values of the chart windlass-hub. The chart refuses unknown and contradictory values. The manual has examples in
# how-to/install-on-kubernetes.md.
#
# Object names start with the Helm release's name, which can have 40 characters. The release `windlass` has these Services:
#   windlass-hub          HTTPS for users, 7443/tcp
#   windlass-hub-agents   QUIC for agents, 7443/udp, and their TCP fallback, 7443/tcp (7445 in the Pod)
#   windlass-hub-http     plain HTTP for a proxy, 80/tcp (8080 in the Pod)
#   windlass-hub-peers    DNS names for Raft, 7444/udp
#   argocd-windlass-hub   metrics, 8082/tcp; argocd-NAME-windlass-hub for another release name

# Number of hubs, at most 7. Three hubs tolerate one failure, and five tolerate two. 0 stops the hubs and keeps their membership.
replicas: 3

image:
  # The default is a placeholder.
  repository: registry.example.com/windlass-hub
  # Default: the chart's appVersion.
  tag: ""
  # Takes precedence over the tag.
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The keys that encrypt data at rest, one per line. Without a Secret of your own, the hubs generate one.
operatorKey:
  existingSecret: ""
  key: key

# The first password of the account `admin`, as plain text or as a bcrypt hash. Without a Secret of your own, the hubs generate one.
# The hubs read it only at their first start.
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
    # Further fields of the Service's spec, such as loadBalancerSourceRanges. The Service also takes `nodePort`.
    spec: {}

# The connections of agents, which use QUIC (UDP) or TLS over TCP, and cannot pass through an Ingress that terminates TLS.
agents:
  # HOST:PORT at which the agents of other clusters reach this Service.
  addresses: []
  # Disconnects the Service from the hubs, so that no agent can connect.
  blocked: false
  # Also serves the port on TCP, for agents that cannot use UDP. Turn it off if your load balancer supports only one protocol.
  # To change it after the installation, first delete the Service for agents.
  tcp: true
  service:
    type: ClusterIP
    port: 7443
    annotations: {}
    spec: {}

# The API and the web UI over plain HTTP, for a proxy that terminates TLS. An Ingress or HTTPRoute turns this on.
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

# Runs Dex, which the hubs serve at /api/dex and use for single sign-on unless argocd-cm has oidc.config. The hubs reach it over
# plain HTTP, which a NetworkPolicy protects. Its Pod has the hubs' security contexts, imagePullSecrets, nodeSelector and tolerations.
dex:
  enabled: false
  # The text of dex.config in Argo CD's argocd-cm. The chart sets issuer, storage, web and each redirectURI.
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
# Raft and metrics use only the first family.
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

# These values cannot change after the installation. To grow the volumes later, edit each PersistentVolumeClaim.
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
  # Put other keys of the configuration file into config.backup.s3.
  s3:
    bucket: ""
    prefix: ""
    endpoint: ""
    region: ""
    # A Secret with the keys AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. With workload identity, set serviceAccount.annotations instead.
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

# Further keys of the hub's configuration file, such as `git: {poll_seconds: 60}`, except the addresses, ports and files that the
# chart manages. A change restarts the hubs one at a time.
config: {}

metrics:
  enabled: true
  # Needs the Prometheus Operator. Each hub must be scraped only once, so do not also apply deploy/monitoring/hubs.yaml, and leave
  # this off if the ServiceMonitor of Argo CD already selects Services in this namespace.
  serviceMonitor:
    enabled: false
    interval: 30s
    labels: {}

# Allows one eviction at a time. A single hub has no budget.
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
  # If set, the hubs can reach only each other, DNS and these destinations, which must include the Kubernetes API, your repositories,
  # and any identity provider, notification service and backup storage.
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

# On OpenShift, the chart omits each ID that is 65532. With `helm template`, add `--api-versions security.openshift.io/v1`.
# Set a field to null to let the platform choose it.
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
