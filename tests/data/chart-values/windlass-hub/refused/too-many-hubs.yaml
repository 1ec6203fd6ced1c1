# error: /replicas
replicas: 8
