awaitRestore: true
operatorKey: {existingSecret: keys, key: operator}
metrics: {enabled: false}
networkPolicy: {enabled: false}
podDisruptionBudget: {enabled: false}
rbac: {create: false}
serviceAccount: {create: false, name: own}
resources: null
