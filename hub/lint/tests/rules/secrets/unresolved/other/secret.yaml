apiVersion: v1
kind: Secret
metadata: {name: mail}
stringData:
  password: ENC[AES256_GCM,data:eA==,type:str]
