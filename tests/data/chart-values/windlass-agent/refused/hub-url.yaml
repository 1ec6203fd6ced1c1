# error: expected HOST:PORT
hubs: ["https://hub:7443"]
