# Objects that make the API server reject the manifests of this case.
apiVersion: v1
kind: Namespace
metadata: {name: refusals-quota}
---
apiVersion: v1
kind: ResourceQuota
metadata: {name: small, namespace: refusals-quota}
spec: {hard: {services: "0"}}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: halls.refusals.test}
spec:
  group: refusals.test
  names: {kind: Hall, plural: halls}
  scope: Namespaced
  versions:
  - name: v1
    served: true
    storage: true
    schema:
      openAPIV3Schema:
        type: object
        properties: {spec: {type: object, properties: {seats: {type: integer}}}}
---
# This webhook is unreachable.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: refusals}
webhooks:
- name: down.refusals.test
  admissionReviewVersions: [v1]
  sideEffects: None
  timeoutSeconds: 1
  clientConfig: {service: {name: nobody, namespace: refusals, path: /}}
  objectSelector: {matchLabels: {refusals: webhook}}
  rules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [configmaps]}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: refusals}
spec:
  matchConstraints:
    objectSelector: {matchLabels: {refusals: rule}}
    resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [configmaps]}]
  validations: [{expression: "has(object.metadata.labels.owner)", message: "every ConfigMap names its owner"}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: refusals}
spec: {policyName: refusals, validationActions: [Deny]}
