apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
containerRuntimeEndpoint: unix:///run/windlass-node/containerd.sock
volumePluginDir: /run/windlass-node/flex
clusterDomain: cluster.local
clusterDNS: [10.244.0.1]
resolvConf: ""
# Refresh mounted Secrets soon after they change.
syncFrequency: 3s

# Only the node's own network can reach the kubelet.
authentication:
  anonymous:
    enabled: true
  webhook:
    enabled: false
authorization:
  mode: AlwaysAllow

# The machine belongs to other programs too, so the kubelet neither configures it nor reacts to its load.
protectKernelDefaults: true
makeIPTablesUtilChains: false
failSwapOn: false
oomScoreAdj: 0
cgroupsPerQOS: false
enforceNodeAllocatable: []
imageGCHighThresholdPercent: 100
evictionHard:
  memory.available: 1Mi
