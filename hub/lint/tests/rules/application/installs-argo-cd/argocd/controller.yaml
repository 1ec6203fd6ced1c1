apiVersion: apps/v1
kind: StatefulSet
metadata: {name: argocd-application-controller}
