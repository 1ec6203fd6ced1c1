agent: {enabled: true, replicas: 2}
http: {enabled: true}
networkPolicy:
  httpFrom: [{podSelector: {matchLabels: {app: proxy}}}]
  agentsFrom: [{ipBlock: {cidr: 192.0.2.0/24}}]
backup: {schedule: "0 * * * *", existingClaim: backups}
