# error: Set dex.existingSecret
dex:
  enabled: true
  url: https://windlass.example.com
  config: "connectors: [{type: ldap, id: ldap, config: {bindPW: $password}}]"
