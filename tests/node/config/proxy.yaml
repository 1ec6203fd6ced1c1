apiVersion: kubeproxy.config.k8s.io/v1alpha1
kind: KubeProxyConfiguration
clientConnection:
  kubeconfig: /run/windlass-node/kubeconfig
mode: nftables
clusterCIDR: 10.244.0.0/24,fd00:244::/64
oomScoreAdj: 0
# Zero leaves the kernel's settings alone. The size of the table is shared with the rest of the machine.
conntrack:
  maxPerCore: 0
  tcpCloseWaitTimeout: 0s
  tcpEstablishedTimeout: 0s
