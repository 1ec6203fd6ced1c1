# The rule that OpenShift's restricted-v2 adds to the Pod Security Standard: the namespace decides the IDs and SELinux labels.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: restricted-v2}
spec:
  matchConstraints:
    resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}]
  validations:
    - expression: >-
        ([object.spec] + object.spec.containers + object.spec.?initContainers.orValue([])).all(it,
          !has(it.securityContext) ||
          !(has(it.securityContext.runAsUser) || has(it.securityContext.fsGroup) || has(it.securityContext.seLinuxOptions)))
      message: the namespace assigns the IDs
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: restricted-v2}
spec:
  policyName: restricted-v2
  validationActions: [Deny]
  matchResources:
    namespaceSelector:
      matchExpressions: [{key: kubernetes.io/metadata.name, operator: NotIn, values: [plain]}]
