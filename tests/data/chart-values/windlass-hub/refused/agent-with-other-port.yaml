# error: Set agent.hubs
agent: {enabled: true}
agents: {service: {port: 443}}
