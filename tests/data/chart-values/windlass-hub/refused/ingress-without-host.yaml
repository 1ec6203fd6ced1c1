# error: ingress.enabled needs ingress.host
ingress: {enabled: true}
