# No Application tracks this claim, as with those of a StatefulSet.
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data, annotations: {argocd.argoproj.io/sync-options: Delete=false}}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
