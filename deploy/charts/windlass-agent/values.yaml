# The names of the chart's objects are fixed, so install one release per namespace.

# Addresses (HOST:PORT) of the hubs, as printed by `windlass cluster add NAME`. Required unless airGapped is set. Each is rendered as a template.
hubs: []
# Never connects to a hub: the desired state comes from `windlass-agent import`. Needs persistence.existingClaim and no token.
airGapped: false
# Allows authorized users of the hub to open terminals in the Pods of Applications.
allowExec: false
# Fingerprint of the hubs' root certificate (sha256:...), printed with the token. Required to enrol, unless token.rootPinKey is set.
rootPin: ""

# The join token or fleet token. It is needed only until the agent has enrolled.
token:
  # The token itself. The chart stores it in the Secret windlass-agent-token.
  value: ""
  # Name of a Secret with the token, rendered as a template. You can delete that Secret after enrolment, unless rootPinKey is set.
  existingSecret: ""
  # Key of the token in the Secret.
  key: token
  # Key of the root pin in existingSecret. If it is set, the Pod waits until the Secret exists.
  rootPinKey: ""

# Name of the Cluster. Required with a fleet token, which registers a Cluster with this name.
clusterName: ""
# Labels to request for the Cluster. Only for a fleet token.
clusterLabels: {}

image:
  repository: registry.example.com/windlass-agent
  # Defaults to the chart's appVersion.
  tag: ""
  # sha256:..., which takes precedence over the tag.
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# One replica is active. The others are standbys, which take over if the active Pod fails.
replicas: 1
# How long a new Pod must stay Ready before an old Pod is deleted.
minReadySeconds: 15
# How long an update may make no progress before the Deployment is Degraded, and a gated rollout rolls it back.
progressDeadlineSeconds: 300

rbac:
  # If false, grant the permissions to the ServiceAccount windlass-agent yourself.
  create: true
  # If true, the agent can read only common workload kinds, and write them only in `namespaces`. Otherwise it can manage every kind.
  restricted: false
  # Existing namespaces that a restricted agent may write to.
  namespaces: []
  # More kinds for a restricted agent, such as {apiGroups: [""], resources: [secrets]}. It can read them in ALL namespaces.
  extraResources: []
  # If true, the agent cannot change resources. Use it for a Cluster in observe mode.
  readOnly: false
  # Lets the agent impersonate ServiceAccounts, which projects with destinationServiceAccounts need.
  impersonate: false

serviceAccount:
  annotations: {}

persistence:
  # A PersistentVolumeClaim for the checkpoint, so that a replaced Pod self-heals without a hub. Two Pods cannot share a checkpoint, so
  # this needs one replica and replaces the Pod without a rolling update: a bad image then leaves the cluster without an agent.
  existingClaim: ""
  # Size limit of the emptyDir volume that is used otherwise.
  sizeLimit: 2Gi

metrics:
  # Serves /metrics over plain HTTP, and creates the Service windlass-agent for it.
  enabled: true
  port: 8082
  serviceMonitor:
    # Needs the Prometheus Operator.
    enabled: false
    interval: 30s
    labels: {}

networkPolicy:
  # Denies all inbound connections except to the metrics port.
  enabled: true
  # NetworkPolicy peers that may scrape the metrics. An empty list permits every source.
  metricsFrom: []
  # Also denies outbound connections, except to DNS, the ports in `hubs`, apiServerPorts and extraEgress.
  restrictEgress: false
  apiServerPorts: [443, 6443]
  # More egress rules, for example for the endpoints of rollout checks.
  extraEgress: []

podDisruptionBudget:
  # Lets node drains evict only one replica at a time. It never blocks the eviction of a single replica.
  enabled: true

# Servers that rollout checks may query, such as {prometheus: "http://prometheus.monitoring:9090"}.
endpoints: {}
# The agent's limits, such as {api_requests: 32}.
limits: {}
# json or text.
logFormat: json

resources:
  requests:
    cpu: 20m
    memory: 48Mi
  # There is no CPU limit, because it would only slow down large syncs.
  limits:
    # Enough for one Application of the maximum size. The agent reads this limit and rejects Applications that would exceed it.
    memory: 1Gi

# Schedules the agent first when the cluster is short of capacity. For a system class, the chart adds the quota that GKE needs.
priorityClassName: system-cluster-critical
# On OpenShift, the chart omits each ID that is 65532.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  seccompProfile:
    type: RuntimeDefault
podAnnotations: {}
podLabels: {}
nodeSelector: {}
tolerations: []
affinity: {}
topologySpreadConstraints:
  - maxSkew: 1
    topologyKey: kubernetes.io/hostname
    whenUnsatisfiable: ScheduleAnyway
    labelSelector:
      matchLabels:
        app.kubernetes.io/name: windlass-agent
    matchLabelKeys: [pod-template-hash]

# For other settings, mount a TOML file and name it in the variable WINDLASS_AGENT_CONFIG.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
