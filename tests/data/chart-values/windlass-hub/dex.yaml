dex:
  enabled: true
  url: https://windlass.example.com
  existingSecret: dex-connectors
  config: |
    connectors:
      - type: github
        id: github
        name: GitHub
        config:
          clientID: example
          clientSecret: $dex.github.clientSecret
    staticClients:
      - id: workflows
        name: Workflows
        secret: $workflows:client-secret
        redirectURIs: [https://workflows.example.com/oauth2/callback]
networkPolicy:
  egress:
    - to: [{ipBlock: {cidr: 192.0.2.0/24}}]
