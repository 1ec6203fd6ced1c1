# error: hubs is empty
replicas: 1
