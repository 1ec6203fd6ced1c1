apiVersion: v2
name: windlass-hub
description: Highly available Windlass hubs, which deliver Git to fleets of Kubernetes clusters
type: application
version: 0.5.0
appVersion: 0.5.0
kubeVersion: ">=1.30.0-0"
keywords: [gitops, argo-cd, fleet]
annotations:
  artifacthub.io/license: Apache-2.0
dependencies:
  # charts/windlass-agent is a link to the neighbouring chart, so a clone needs no `helm dependency build`.
  - name: windlass-agent
    alias: agent
    version: "*"
    condition: agent.enabled
