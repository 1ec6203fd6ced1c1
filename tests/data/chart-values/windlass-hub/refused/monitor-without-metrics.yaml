# error: needs metrics.enabled
metrics: {enabled: false, serviceMonitor: {enabled: true}}
