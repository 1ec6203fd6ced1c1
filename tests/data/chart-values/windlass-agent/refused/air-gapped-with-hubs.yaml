# error: an airGapped agent connects to no hub
airGapped: true
hubs: ["hub.example.com:7443"]
persistence: {existingClaim: windlass-agent}
