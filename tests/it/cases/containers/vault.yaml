apiVersion: containers.example.com/v1
kind: Vault
metadata: {name: manual}
