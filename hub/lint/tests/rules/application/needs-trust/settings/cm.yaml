apiVersion: v1
kind: ConfigMap
metadata: {name: argocd-cm}
data: {windlass.trustedProjects: admins}
