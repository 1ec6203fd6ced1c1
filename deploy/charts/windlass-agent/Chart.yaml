apiVersion: v2
name: windlass-agent
description: The Windlass agent, which applies the Applications of a hub to the cluster that it runs in
type: application
version: 0.5.0
appVersion: 0.5.0
kubeVersion: ">=1.27.0-0"
keywords: [gitops, continuous-delivery]
