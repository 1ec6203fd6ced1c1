# error: repository
image: {repository: "registry.example.com:5000/windlass-hub:1.0"}
