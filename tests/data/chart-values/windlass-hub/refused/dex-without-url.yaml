# error: dex.enabled needs dex.url
dex:
  enabled: true
