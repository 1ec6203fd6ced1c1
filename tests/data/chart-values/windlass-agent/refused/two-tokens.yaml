# error: are both set
hubs: ["hub:7443"]
token: {value: wlj_example, existingSecret: token}
