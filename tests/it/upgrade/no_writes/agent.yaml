# The identity whose requests the control plane's audit log records.
apiVersion: v1
kind: Namespace
metadata: {name: windlass-system}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: windlass-agent, namespace: windlass-system}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: windlass-agent}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin}
subjects: [{kind: ServiceAccount, name: windlass-agent, namespace: windlass-system}]
