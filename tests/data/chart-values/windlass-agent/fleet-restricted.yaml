hubs: ["{{ .Release.Name }}-agents:7443", "hub.example.com:7443", "hub.example.org:443"]
token: {existingSecret: "{{ .Release.Name }}-fleet", key: fleet-token, rootPinKey: root-pin}
clusterName: store-17
clusterLabels: {region: eu, ring: "2"}
replicas: 2
image: {tag: 7}
imagePullSecrets: [{name: registry}]
rbac:
  restricted: true
  namespaces: [default, kube-public]
  extraResources: [{apiGroups: [""], resources: [secrets]}]
  impersonate: true
serviceAccount: {annotations: {example.com/role: agent}}
metrics: {port: 9100}
networkPolicy:
  metricsFrom: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}}]
  restrictEgress: true
  extraEgress: [{ports: [{protocol: TCP, port: 9090}]}]
endpoints: {prometheus: "http://prometheus.monitoring:9090"}
limits: {api_requests: 32, memory_bytes: 536870912}
podAnnotations: {example.com/team: platform}
podLabels: {team: platform}
nodeSelector: {kubernetes.io/os: linux}
tolerations: [{key: CriticalAddonsOnly, operator: Exists}]
extraEnv: [{name: WINDLASS_AGENT_CONFIG, value: /etc/windlass/agent.toml}]
extraVolumes: [{name: config, configMap: {name: agent}}]
extraVolumeMounts: [{name: config, mountPath: /etc/windlass}]
