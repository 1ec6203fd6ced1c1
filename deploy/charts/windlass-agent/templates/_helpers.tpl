{{/* The selector is that of deploy/agent/agent.yaml, so that a Helm release can take over its Deployment. */}}
{{- define "windlass-agent.selector" -}}
app.kubernetes.io/name: windlass-agent
{{- end }}

{{- define "windlass-agent.labels" -}}
{{ include "windlass-agent.selector" . }}
app.kubernetes.io/part-of: windlass
app.kubernetes.io/instance: {{ .Release.Name | quote }}
app.kubernetes.io/version: {{ .Chart.AppVersion | replace "+" "_" | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service | quote }}
{{- end }}

{{/* The metadata of an object in the release's namespace. Takes a list of the root context and the object's name. */}}
{{- define "windlass-agent.metadata" -}}
{{- $root := index . 0 -}}
name: {{ index . 1 }}
namespace: {{ $root.Release.Namespace | quote }}
labels:
  {{- include "windlass-agent.labels" $root | nindent 2 }}
{{- end }}

{{/* The prefix of objects outside the release's namespace, which must differ between the agents of one cluster. */}}
{{- define "windlass-agent.roleName" -}}
windlass-agent{{ if ne .Release.Namespace "windlass-system" }}-{{ .Release.Namespace }}{{ end }}
{{- end }}

{{/* Binds a role to the agent. Takes a list of the root context, the role's kind, its name and its namespace. */}}
{{- define "windlass-agent.binding" -}}
{{- $root := index . 0 -}}
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ index . 1 }}Binding
metadata:
  name: {{ index . 2 }}
  {{- with index . 3 }}
  namespace: {{ . | quote }}
  {{- end }}
  labels:
    {{- include "windlass-agent.labels" $root | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: {{ index . 1 }}
  name: {{ index . 2 }}
subjects:
  - kind: ServiceAccount
    name: windlass-agent
    namespace: {{ $root.Release.Namespace | quote }}
{{- end }}

{{- define "windlass-agent.hubs" -}}
{{- $hubs := list -}}
{{- range .Values.hubs -}}
{{- $hub := tpl . $ -}}
{{- if not (regexMatch "^[^/, ]+:[0-9]+$" $hub) -}}
{{- fail (printf "windlass-agent: invalid address %q in hubs: expected HOST:PORT, such as hub.example.com:7443" $hub) -}}
{{- end -}}
{{- $hubs = append $hubs $hub -}}
{{- end -}}
{{- join "," $hubs -}}
{{- end }}

{{- define "windlass-agent.tokenSecret" -}}
{{- tpl .Values.token.existingSecret . | default "windlass-agent-token" -}}
{{- end }}

{{- define "windlass-agent.image" -}}
{{- with .Values.image -}}
{{ .repository }}{{ if .digest }}@{{ .digest }}{{ else }}:{{ .tag | toString | default $.Chart.AppVersion }}{{ end }}
{{- end -}}
{{- end }}

{{/* Formats a map as NAME=VALUE,... Helm reads integers as floats, which it would print with an exponent. */}}
{{- define "windlass-agent.pairs" -}}
{{- $pairs := list -}}
{{- range $name, $value := . -}}
{{- if kindIs "string" $value -}}
{{- $pairs = append $pairs (printf "%s=%s" $name $value) -}}
{{- else -}}
{{- $pairs = append $pairs (printf "%s=%d" $name (int64 $value)) -}}
{{- end -}}
{{- end -}}
{{- join "," $pairs -}}
{{- end }}

{{/* Rejects values that contradict each other or would have no effect. */}}
{{- define "windlass-agent.validate" -}}
{{- $token := .Values.token -}}
{{- $rbac := .Values.rbac -}}
{{- $policy := .Values.networkPolicy -}}
{{- $hasName := .Values.clusterName -}}
{{- range .Values.extraEnv -}}
{{- $hasName = or $hasName (eq .name "WINDLASS_AGENT_CLUSTER_NAME") -}}
{{- end -}}
{{- if and .Values.airGapped (not .Values.persistence.existingClaim) -}}
{{- fail "windlass-agent: airGapped needs persistence.existingClaim, because no hub can resend the desired state to a new Pod" -}}
{{- else if and .Values.airGapped (or .Values.hubs $token.value $token.existingSecret) -}}
{{- fail "windlass-agent: an airGapped agent connects to no hub. Remove hubs, token.value and token.existingSecret" -}}
{{- else if and .Values.allowExec (or .Values.airGapped .Values.rbac.readOnly) -}}
{{- fail "windlass-agent: a terminal needs a hub and write access. Remove allowExec, or remove airGapped and rbac.readOnly" -}}
{{- else if not (or .Values.hubs .Values.airGapped) -}}
{{- fail "windlass-agent: hubs is empty. Set it to the addresses that `windlass cluster add NAME` prints" -}}
{{- else if and $token.value $token.existingSecret -}}
{{- fail "windlass-agent: token.value and token.existingSecret are both set. Remove one of them" -}}
{{- else if and $token.rootPinKey (or .Values.rootPin (not $token.existingSecret)) -}}
{{- fail "windlass-agent: token.rootPinKey needs token.existingSecret, and replaces rootPin. Set only one source of the root pin" -}}
{{- else if and (or $token.value $token.existingSecret) (not (or .Values.rootPin $token.rootPinKey)) -}}
{{- fail "windlass-agent: rootPin is empty. Set it to the value that was printed with the token" -}}
{{- else if and (hasPrefix "wlf_" $token.value) (not $hasName) -}}
{{- fail "windlass-agent: a fleet token needs clusterName. Set it to the name of the Cluster to register" -}}
{{- else if and (or $rbac.namespaces $rbac.extraResources) (not $rbac.restricted) -}}
{{- fail "windlass-agent: rbac.namespaces and rbac.extraResources apply only to a restricted agent. Set rbac.restricted=true" -}}
{{- else if and $rbac.readOnly (or $rbac.impersonate (not $rbac.create)) -}}
{{- fail "windlass-agent: rbac.readOnly needs rbac.create=true and rbac.impersonate=false, because impersonation permits writes" -}}
{{- else if and (or $rbac.restricted $rbac.impersonate) (not $rbac.create) -}}
{{- fail "windlass-agent: rbac.restricted and rbac.impersonate need rbac.create=true" -}}
{{- else if and .Values.persistence.existingClaim (gt (int .Values.replicas) 1) -}}
{{- fail "windlass-agent: replicas cannot share persistence.existingClaim. Set replicas=1 or remove the claim" -}}
{{- else if and .Values.metrics.serviceMonitor.enabled (not .Values.metrics.enabled) -}}
{{- fail "windlass-agent: metrics.serviceMonitor.enabled needs metrics.enabled=true" -}}
{{- else if and (or $policy.restrictEgress $policy.metricsFrom) (not $policy.enabled) -}}
{{- fail "windlass-agent: networkPolicy.restrictEgress and networkPolicy.metricsFrom need networkPolicy.enabled=true" -}}
{{- else if and $policy.extraEgress (not $policy.restrictEgress) -}}
{{- fail "windlass-agent: networkPolicy.extraEgress needs networkPolicy.restrictEgress=true" -}}
{{- else if le (int .Values.progressDeadlineSeconds) (int .Values.minReadySeconds) -}}
{{- fail "windlass-agent: progressDeadlineSeconds must be greater than minReadySeconds" -}}
{{- end -}}
{{- end }}

{{/* The Pods' security context. OpenShift assigns the user and the groups, and refuses the default IDs. */}}
{{- define "windlass-agent.podSecurityContext" -}}
{{- $context := deepCopy (.Values.podSecurityContext | default dict) }}
{{- if .Capabilities.APIVersions.Has "security.openshift.io/v1" }}
{{- range $field := list "runAsUser" "runAsGroup" "fsGroup" }}
{{- if eq (get $context $field | toString) "65532" }}
{{- $_ := unset $context $field }}
{{- end }}
{{- end }}
{{- end }}
{{- toYaml $context }}
{{- end }}
