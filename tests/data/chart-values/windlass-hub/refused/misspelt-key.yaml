# error: replicaCount
replicaCount: 3
