apiVersion: dropped-flag.example.org/v1
kind: Cache
metadata: {name: sessions, annotations: {argocd.argoproj.io/sync-options: Validate=false}}
spec: {size: 1, public: false}
