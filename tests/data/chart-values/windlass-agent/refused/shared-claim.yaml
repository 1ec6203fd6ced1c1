# error: cannot share
hubs: ["hub:7443"]
replicas: 2
persistence: {existingClaim: checkpoint}
