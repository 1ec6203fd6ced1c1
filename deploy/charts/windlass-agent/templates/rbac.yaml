{{- /* deploy/agent/agent.yaml explains these rules. */ -}}
{{- if .Values.rbac.create -}}
{{- $name := include "windlass-agent.roleName" . -}}
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "windlass-agent.metadata" (list . "windlass-agent-identity") | nindent 2 }}
rules:
  - apiGroups: [""]
    resources: [secrets]
    verbs: [create]
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [windlass-agent-identity]
    verbs: [get, patch, update]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get, create, update]
---
{{ include "windlass-agent.binding" (list . "Role" "windlass-agent-identity" .Release.Namespace) }}
{{- if not .Values.rbac.restricted }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}
  labels:
    {{- include "windlass-agent.labels" . | nindent 4 }}
rules:
  - apiGroups: ["*"]
    resources: ["*"]
    {{- if .Values.rbac.readOnly }}
    verbs: [get, list, watch]
    {{- else }}
    verbs: [get, list, watch, create, update, patch, delete]
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [roles, clusterroles]
    verbs: [escalate, bind]
    {{- end }}
  {{- if .Values.rbac.impersonate }}
  - apiGroups: [""]
    resources: [serviceaccounts]
    verbs: [impersonate]
  {{- end }}
---
{{ include "windlass-agent.binding" (list . "ClusterRole" $name "") }}
{{- end }}
{{- end }}
