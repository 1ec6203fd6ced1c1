# error: /agents/addresses/0
agents: {addresses: ["https://agents.example.com"]}
