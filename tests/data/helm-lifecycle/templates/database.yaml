{{- $live := lookup "v1" "Secret" .Release.Namespace "db" }}
{{- $password := dig "data" "password" "" $live | b64dec | default (randAlphaNum 20) }}
apiVersion: v1
kind: Secret
metadata:
  name: db
data:
  password: {{ $password | b64enc }}
  url: {{ printf "postgres://shop:%s@db/shop" $password | b64enc }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
spec:
  selector:
    matchLabels: {app: web}
  template:
    metadata:
      labels: {app: web}
      annotations:
        checksum: {{ sha256sum $password }}
    spec:
      containers:
        - {name: web, image: "web:{{ .Values.colour }}"}
