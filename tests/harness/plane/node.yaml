# The single node, and an admission policy that assigns every Pod to it in place of a scheduler.
apiVersion: v1
kind: Node
metadata:
  name: node-0
  labels:
    kubernetes.io/hostname: node-0
    kubernetes.io/os: linux
---
apiVersion: admissionregistration.k8s.io/v1beta1
kind: MutatingAdmissionPolicy
metadata:
  name: every-pod-on-the-one-node
spec:
  failurePolicy: Fail
  reinvocationPolicy: Never
  matchConstraints:
    resourceRules:
      - apiGroups: [""]
        apiVersions: [v1]
        operations: [CREATE]
        resources: [pods]
  matchConditions:
    - name: not-on-a-node-yet
      expression: '!has(object.spec.nodeName) || object.spec.nodeName == ""'
  mutations:
    - patchType: JSONPatch
      jsonPatch:
        expression: '[JSONPatch{op: "add", path: "/spec/nodeName", value: "node-0"}]'
---
apiVersion: admissionregistration.k8s.io/v1beta1
kind: MutatingAdmissionPolicyBinding
metadata:
  name: every-pod-on-the-one-node
spec:
  policyName: every-pod-on-the-one-node
