# error: config.advertise is managed by the chart
config: {advertise: ["hub.example.com:7443"]}
