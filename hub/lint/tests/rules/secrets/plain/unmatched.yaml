password: example
sops:
  mac: ENC[AES256_GCM,data:eA==]
