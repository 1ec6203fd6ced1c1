# The Windlass agent inside of the cluster that it applies to.
#
# `windlass cluster add NAME --manifest` prints this file with its placeholders filled in:
#   ${CLUSTER}   name of the cluster, for people
#   ${TOKEN}     join token: redeemed once, expires after an hour, worthless afterwards
#   ${ROOT_PIN}  pin of the hub's root certificate (sha256:...)
#   ${HUBS}      hubs to dial, host:port, separated by commas
#   ${IMAGE}     image of the agent
#
# Nothing here listens: the agent dials out to the hubs over QUIC (UDP).
apiVersion: v1
kind: Namespace
metadata:
  name: windlass-system
  labels:
    app.kubernetes.io/part-of: windlass
    pod-security.kubernetes.io/enforce: restricted
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: windlass-agent
  namespace: windlass-system
---
# What the agent may do. It applies whatever the projects of the hub admit for this cluster: any kind, also kinds that are not
# installed yet, so that it may by default what Argo CD may. Nothing narrower can be right for every bundle. The hub's
# AppProjects are the first fence, the agent enforces them once more; where the cluster itself should be a fence too, use
# restricted.yaml in place of this ClusterRole and its binding.
#
# What is deliberately absent:
#   deletecollection: the agent deletes object by object, each bound to its uid.
#   impersonate: only projects with destinationServiceAccounts need it. Add
#     {apiGroups: [""], resources: [serviceaccounts], verbs: [impersonate]}
#   nonResourceURLs: discovery is granted to every authenticated user by system:discovery.
# RBAC cannot say "all resources but no subresource": `*` includes pods/exec. The agent never calls it.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: windlass-agent
rules:
  - apiGroups: ["*"]
    resources: ["*"]
    verbs: [get, list, watch, create, update, patch, delete]
  # Bundles hold Roles that grant more than the agent has (`*`, deletecollection, nonResourceURLs). Without this rule the API
  # server refuses them. Leave it out where bundles hold no RBAC.
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [roles, clusterroles]
    verbs: [escalate, bind]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: windlass-agent
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: windlass-agent
subjects:
  - kind: ServiceAccount
    name: windlass-agent
    namespace: windlass-system
---
# The agent keeps its own key and certificate in the Secret windlass-agent-identity of this namespace, which it writes before it
# redeems the token, so that a Pod on another node is the same agent. This Role also holds with restricted.yaml.
# The same Secret contains the key that encrypts the checkpoint.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: windlass-agent-identity
  namespace: windlass-system
rules:
  # `create` cannot be bound to a name.
  - apiGroups: [""]
    resources: [secrets]
    verbs: [create]
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [windlass-agent-identity]
    verbs: [get, patch, update]
  # The Lease that admits one active agent. Its name depends on the hub and the Cluster, so the rule cannot name it.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get, create, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: windlass-agent-identity
  namespace: windlass-system
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: windlass-agent-identity
subjects:
  - kind: ServiceAccount
    name: windlass-agent
    namespace: windlass-system
---
# May be deleted once the agent has joined.
apiVersion: v1
kind: Secret
metadata:
  name: windlass-agent-token
  namespace: windlass-system
type: Opaque
stringData:
  token: "${TOKEN}"
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: windlass-agent
  namespace: windlass-system
  labels:
    app.kubernetes.io/name: windlass-agent
    app.kubernetes.io/part-of: windlass
  annotations:
    windlass.io/cluster: "${CLUSTER}"
spec:
  # A Lease admits one active agent. Set 2 replicas for a standby that takes over when the active Pod fails.
  # Recreate keeps an agent that is too old to use the Lease from running next to its successor.
  replicas: 1
  strategy:
    type: Recreate
  selector:
    matchLabels:
      app.kubernetes.io/name: windlass-agent
  template:
    metadata:
      labels:
        app.kubernetes.io/name: windlass-agent
        app.kubernetes.io/part-of: windlass
    spec:
      serviceAccountName: windlass-agent
      # The agent must come back first when the cluster is short of room.
      priorityClassName: system-cluster-critical
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: agent
          image: "${IMAGE}"
          args: [--in-cluster, --data, /var/lib/windlass-agent]
          env:
            - name: WINDLASS_AGENT_HUBS
              value: "${HUBS}"
            - name: WINDLASS_AGENT_ROOT_PIN
              value: "${ROOT_PIN}"
            - name: WINDLASS_AGENT_LOG_FORMAT
              value: json
            # Each further heap keeps the memory that the largest parsed object once took in it.
            - name: MALLOC_ARENA_MAX
              value: "1"
            - name: WINDLASS_AGENT_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            # Agents of the last release know it by no other name than this.
            - name: WINDLASS_TOKEN
              valueFrom:
                secretKeyRef:
                  name: windlass-agent-token
                  key: token
                  optional: true
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          resources:
            requests:
              cpu: 20m
              memory: 48Mi
            # No CPU limit: it would slow a large sync down without helping anybody.
            limits:
              # Fits one Application of the maximum size. The agent reads this limit and refuses Applications that exceed it.
              memory: 1Gi
          volumeMounts:
            - name: data
              mountPath: /var/lib/windlass-agent
          # Ready: the agent has reached a hub, or is active and works from its checkpoint. A revoked agent is not Ready.
          readinessProbe:
            exec:
              command: [windlass-agent, --check-ready, --data, /var/lib/windlass-agent]
            periodSeconds: 5
            timeoutSeconds: 3
          # No liveness probe: the agent ends by itself when it cannot work, and neither a hub nor an API server that is away is a
          # reason to restart it, because it heals from its checkpoint.
      volumes:
        # The checkpoint. It survives restarts of the container; a Pod on another node asks the hub for everything again. Where
        # the cluster has to heal while no hub can be reached *and* its nodes are replaced, use a PersistentVolumeClaim.
        - name: data
          emptyDir:
            sizeLimit: 2Gi
      terminationGracePeriodSeconds: 15
