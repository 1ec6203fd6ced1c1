#!/usr/bin/env bash
# Saves the Applications, their manifests, the projects, the settings and the Secrets in the archive NAME.tar.gz.
set -euo pipefail
folder=$1
mkdir "$folder"

argocd app list -o json >"$folder/applications.json"
names=$(argocd app list -o name)
for name in $names; do
  argocd app get "$name" -o yaml >"$folder/app-${name//\//_}.yaml"
  argocd app manifests "$name" >"$folder/manifests-${name//\//_}.yaml"
done
kubectl -n argocd get appprojects -o yaml >"$folder/projects.yaml"
for name in argocd-cm argocd-rbac-cm argocd-notifications-cm; do
  kubectl -n argocd get configmap "$name" -o yaml >"$folder/$name.yaml"
done
kubectl -n argocd get secrets -o yaml >"$folder/secrets.yaml"
tar -czf "$folder.tar.gz" "$folder"
