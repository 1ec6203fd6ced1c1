apiVersion: v1
kind: Secret
metadata:
  name: partly
stringData:
  metadata: example
  password: ENC[AES256_GCM,data:eA==]
sops: {version: 3.9.0}
