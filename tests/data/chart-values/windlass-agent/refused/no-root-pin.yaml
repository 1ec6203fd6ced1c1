# error: rootPin is empty
hubs: ["hub:7443"]
token: {value: wlj_example}
