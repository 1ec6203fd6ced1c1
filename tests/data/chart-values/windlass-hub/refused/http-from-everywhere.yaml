# error: the plain HTTP port needs networkPolicy.httpFrom
http: {enabled: true}
