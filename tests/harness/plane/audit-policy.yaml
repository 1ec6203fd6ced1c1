# Records only the requests of the agent's ServiceAccount, so that tests can check its permissions.
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived]
rules:
  - level: Metadata
    users: ["system:serviceaccount:windlass-system:windlass-agent"]
