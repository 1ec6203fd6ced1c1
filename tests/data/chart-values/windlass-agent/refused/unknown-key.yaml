# error: replicaCount
hubs: ["hub:7443"]
replicaCount: 2
