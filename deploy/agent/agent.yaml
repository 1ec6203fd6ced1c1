# Runs the Windlass agent inside the cluster that it manages.
#
# `windlass cluster add NAME --manifest` prints this file with its placeholders filled in:
#   ${CLUSTER}   display name of the cluster
#   ${TOKEN}     single-use join token, which expires after an hour
#   ${ROOT_PIN}  fingerprint of the hub's root certificate (sha256:...)
#   ${HUBS}      comma-separated hub addresses (host:port)
#   ${IMAGE}     container image of the agent
#
# The agent needs no inbound connections. It connects to the hubs over QUIC (UDP) or TCP. The Helm chart windlass-agent
# installs the same objects, and adds metrics, a NetworkPolicy and a PodDisruptionBudget.
apiVersion: v1
kind: Namespace
metadata:
  name: windlass-system
  labels:
    app.kubernetes.io/part-of: windlass
    pod-security.kubernetes.io/enforce: restricted
---
# GKE admits Pods with a system priority class only in a namespace that has a quota for that class.
apiVersion: v1
kind: ResourceQuota
metadata:
  name: windlass-agent-priority
  namespace: windlass-system
spec:
  hard:
    pods: "100"
  scopeSelector:
    matchExpressions:
      - scopeName: PriorityClass
        operator: In
        values: [system-cluster-critical]
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: windlass-agent
  namespace: windlass-system
---
# The agent's permissions. Like Argo CD by default, it can manage every kind, including kinds that are not installed
# yet. AppProjects restrict what it deploys, and both the hub and the agent enforce them. To enforce limits in the
# cluster too, use restricted.yaml instead of this ClusterRole and its binding.
#
# These permissions are deliberately omitted:
#   deletecollection: the agent deletes objects one at a time, each with a UID precondition.
#   impersonate: only projects with destinationServiceAccounts need it. For those, add
#     {apiGroups: [""], resources: [serviceaccounts], verbs: [impersonate]}
#   nonResourceURLs: system:discovery already lets every authenticated user run discovery.
# RBAC cannot exclude subresources from `*`, so this role includes pods/exec. The agent uses it only with --allow-exec.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: windlass-agent
rules:
  - apiGroups: ["*"]
    resources: ["*"]
    verbs: [get, list, watch, create, update, patch, delete]
  # Lets the agent create and bind Roles that grant more than it has (`*`, deletecollection, nonResourceURLs). Remove
  # this rule if your Applications contain no RBAC objects.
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
# The agent stores its key, its certificate and the checkpoint encryption key in the Secret windlass-agent-identity. It
# writes the Secret before it redeems the join token, so a replacement Pod keeps the same identity. This Role is also
# needed with restricted.yaml.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: windlass-agent-identity
  namespace: windlass-system
rules:
  # RBAC cannot restrict `create` to a resource name.
  - apiGroups: [""]
    resources: [secrets]
    verbs: [create]
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [windlass-agent-identity]
    verbs: [get, patch, update]
  # The Lease that elects the active agent. Its name depends on the hub and the Cluster, so this rule cannot name it.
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
# You can delete this Secret once the agent has joined. Leave it out when you upgrade, because a new token makes the
# agent enrol again.
apiVersion: v1
kind: Secret
metadata:
  name: windlass-agent-token
  namespace: windlass-system
  labels:
    app.kubernetes.io/component: join-token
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
  # A Lease elects one active agent. Set 2 replicas to get a standby that takes over if the active Pod fails.
  replicas: 1
  # The old Pod stays until the new Pod has had a session with a hub and has kept running, so that it can roll back a
  # bad image.
  minReadySeconds: 15
  progressDeadlineSeconds: 300
  strategy:
    type: RollingUpdate
    rollingUpdate:
      maxSurge: 1
      maxUnavailable: 0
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
      # Schedule the agent first when the cluster is short of capacity.
      priorityClassName: system-cluster-critical
      # The image runs as user 65532. OpenShift assigns another user, and refuses a Pod that names one.
      securityContext:
        runAsNonRoot: true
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
            # Use one malloc arena, because each arena retains as much memory as the largest object that was parsed in
            # it.
            - name: MALLOC_ARENA_MAX
              value: "1"
            - name: WINDLASS_AGENT_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            # Lets the Pods of an update tell each other apart.
            - name: WINDLASS_AGENT_POD_TEMPLATE_HASH
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['pod-template-hash']
            # Older agent versions read the join token only from this variable.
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
            # There is no CPU limit, because it would only slow down large syncs.
            limits:
              # Enough for one Application of the maximum size. The agent reads this limit and rejects Applications that
              # would exceed it.
              memory: 1Gi
          volumeMounts:
            - name: data
              mountPath: /var/lib/windlass-agent
          # The agent is Ready once a Pod of this template has had a session with a hub, or while it is active and running
          # from its checkpoint. A revoked agent is not Ready.
          readinessProbe:
            exec:
              command: [/usr/local/bin/windlass-agent, --check-ready, --data, /var/lib/windlass-agent]
            periodSeconds: 5
            timeoutSeconds: 5
          # Fails only if the process hangs, never because a hub or the API server is unreachable.
          livenessProbe:
            exec:
              command: [/usr/local/bin/windlass-agent, --check-alive, --data, /var/lib/windlass-agent]
            periodSeconds: 30
            timeoutSeconds: 20
      volumes:
        # The checkpoint, which is the agent's local copy of the desired state. It survives container restarts, but a
        # new Pod downloads it from the hub again. Use a PersistentVolumeClaim if the cluster must self-heal when its
        # nodes are replaced while no hub is reachable. Two Pods cannot share a checkpoint, so a claim needs one replica
        # and the strategy Recreate. Except on OpenShift, it also needs `fsGroup: 65532` in the Pod's securityContext.
        - name: data
          emptyDir:
            sizeLimit: 2Gi
      terminationGracePeriodSeconds: 15
