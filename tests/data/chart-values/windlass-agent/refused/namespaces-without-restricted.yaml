# error: Set rbac.restricted=true
hubs: ["hub:7443"]
rbac: {namespaces: [shop]}
