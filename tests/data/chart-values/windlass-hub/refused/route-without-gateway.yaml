# error: httpRoute.enabled needs httpRoute.host and httpRoute.parentRefs
httpRoute: {enabled: true, host: windlass.example.com}
