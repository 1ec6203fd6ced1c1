# Restricted RBAC for the agent: it can read the listed kinds, and write only to selected namespaces.
#
# Apply agent.yaml without its ClusterRole and ClusterRoleBinding `windlass-agent`, then apply this file. Copy the Role
# and RoleBinding at the end for each namespace that the agent may write to. The Helm chart windlass-agent installs
# the same rules with rbac.restricted=true.
#
# To deploy another kind, add it to both the ClusterRole and the Role.
#
# Limitations:
#   - Kinds that are not listed here cannot be deployed. The agent reports the API server's error for those objects.
#   - `CreateNamespace=true` and cluster-scoped objects, such as CRDs and ClusterRoles, are rejected.
#   - The agent watches only objects with the label windlass.io/owner, but RBAC cannot restrict by label, so `list` and
#     `watch` allow reading all objects of a kind. Secrets are therefore omitted. Add them only if your Applications
#     contain Secrets.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: windlass-agent-read
rules:
  - apiGroups: [""]
    resources: [configmaps, services, serviceaccounts, persistentvolumeclaims, pods, namespaces, limitranges, resourcequotas]
    verbs: [get, list, watch]
  # Lets users view the Pod logs and Events of managed resources through the hub.
  - apiGroups: [""]
    resources: [pods/log]
    verbs: [get]
  - apiGroups: [""]
    resources: [events]
    verbs: [list]
  # The resource tree shows these objects, which Kubernetes creates for StatefulSets, DaemonSets and Services.
  - apiGroups: [apps]
    resources: [controllerrevisions]
    verbs: [get, list]
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [get, list]
  - apiGroups: [apps]
    resources: [deployments, statefulsets, daemonsets, replicasets]
    verbs: [get, list, watch]
  - apiGroups: [batch]
    resources: [jobs, cronjobs]
    verbs: [get, list, watch]
  - apiGroups: [autoscaling]
    resources: [horizontalpodautoscalers]
    verbs: [get, list, watch]
  - apiGroups: [networking.k8s.io]
    resources: [ingresses, networkpolicies]
    verbs: [get, list, watch]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: windlass-agent-read
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: windlass-agent-read
subjects:
  - kind: ServiceAccount
    name: windlass-agent
    namespace: windlass-system
---
# Copy this Role and its RoleBinding for each namespace that the agent may write to. This example uses `default`.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: windlass-agent-write
  namespace: default
rules:
  - apiGroups: [""]
    resources: [configmaps, services, serviceaccounts, persistentvolumeclaims, pods, limitranges, resourcequotas]
    verbs: [create, update, patch, delete]
  - apiGroups: [apps]
    resources: [deployments, statefulsets, daemonsets]
    verbs: [create, update, patch, delete]
  - apiGroups: [batch]
    resources: [jobs, cronjobs]
    verbs: [create, update, patch, delete]
  - apiGroups: [autoscaling]
    resources: [horizontalpodautoscalers]
    verbs: [create, update, patch, delete]
  - apiGroups: [networking.k8s.io]
    resources: [ingresses, networkpolicies]
    verbs: [create, update, patch, delete]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [create, update, patch, delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: windlass-agent-write
  namespace: default
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: windlass-agent-write
subjects:
  - kind: ServiceAccount
    name: windlass-agent
    namespace: windlass-system
