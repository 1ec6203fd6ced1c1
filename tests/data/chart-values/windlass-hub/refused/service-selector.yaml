# error: /api/service/spec/selector
api: {service: {spec: {selector: {app: other}}}}
