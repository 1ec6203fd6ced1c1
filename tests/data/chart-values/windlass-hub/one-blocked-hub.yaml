replicas: 1
agents: {blocked: true}
