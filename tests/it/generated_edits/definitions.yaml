# The account of the agent, whose requests the audit log records, and the custom kinds of objects.yaml.
apiVersion: v1
kind: Namespace
metadata: {name: windlass-system}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: windlass-agent, namespace: windlass-system}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: windlass-agent}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin}
subjects: [{kind: ServiceAccount, name: windlass-agent, namespace: windlass-system}]
---
apiVersion: v1
kind: Namespace
metadata: {name: oracle}
---
apiVersion: v1
kind: Namespace
metadata: {name: edited}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: gateways.tests.windlass.io}
spec:
  group: tests.windlass.io
  scope: Namespaced
  names: {kind: Gateway, plural: gateways}
  versions:
  - name: v1
    served: true
    storage: true
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec:
            type: object
            properties:
              enabled: {type: boolean, default: true}
              comment: {type: string, nullable: true}
              limit: {x-kubernetes-int-or-string: true}
              tls:
                type: object
                default: {}
                properties: {version: {type: string, default: "1.3"}}
              listeners:
                type: array
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys: [id, protocol]
                items:
                  type: object
                  required: [id]
                  properties:
                    id: {type: integer}
                    protocol: {type: string, default: HTTP}
                    weight: {type: integer, default: 1}
              zones: {type: array, x-kubernetes-list-type: set, items: {type: string}}
              routes:
                type: array
                x-kubernetes-list-type: atomic
                items:
                  type: object
                  properties: {name: {type: string}, retries: {type: integer, default: 3}}
              selector: {type: object, x-kubernetes-map-type: atomic, additionalProperties: {type: string}}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: documents.tests.windlass.io}
spec:
  group: tests.windlass.io
  scope: Namespaced
  names: {kind: Document, plural: documents}
  versions:
  - name: v1
    served: true
    storage: true
    schema:
      openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}
