hubs: ["hub.example.com:7443"]
persistence: {existingClaim: checkpoint}
rbac: {impersonate: true}
metrics: {enabled: false}
priorityClassName: ""
image: {digest: sha256:0000000000000000000000000000000000000000000000000000000000000000}
