{{/* The name of the StatefulSet, and the prefix of the other names. It uses no values, because the agent's chart evaluates it too. */}}
{{- define "windlass-hub.name" -}}
{{ trimSuffix "-hub" .Release.Name }}-hub
{{- end }}

{{/*
The name of the Service for metrics, which becomes the label `job`. The supplied alerts expect it to end in `windlass-hub`, and rules
for Argo CD expect it to start with `argocd`.
*/}}
{{- define "windlass-hub.metricsName" -}}
argocd-{{ trimSuffix "-hub" .Release.Name | printf "%s-" | trimSuffix "windlass-" }}windlass-hub
{{- end }}

{{- define "windlass-hub.serviceAccountName" -}}
{{ .Values.serviceAccount.name | default (include "windlass-hub.name" .) }}
{{- end }}

{{- define "windlass-hub.selector" -}}
app.kubernetes.io/name: windlass-hub
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "windlass-hub.labels" -}}
{{ include "windlass-hub.selector" . }}
app.kubernetes.io/part-of: windlass
app.kubernetes.io/version: {{ .Chart.AppVersion | replace "+" "_" | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- with .Values.commonLabels }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/* The metadata of an object. Takes the root context, the suffix of the name, and optionally annotations. */}}
{{- define "windlass-hub.metadata" -}}
{{- $root := first . -}}
metadata:
  name: {{ include "windlass-hub.name" $root }}{{ index . 1 }}
  namespace: {{ $root.Release.Namespace | quote }}
  labels:
    {{- include "windlass-hub.labels" $root | nindent 4 }}
  {{- with first (slice . 2) }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end }}

{{- define "windlass-hub.image" -}}
{{- if .Values.image.digest -}}
{{ .Values.image.repository }}@{{ .Values.image.digest }}
{{- else -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end }}
{{- end }}

{{/* Not empty if the chart creates an HTTPRoute. `helm upgrade --reuse-values` can leave the value undefined. */}}
{{- define "windlass-hub.hasRoute" -}}
{{ with .Values.httpRoute }}{{ if .enabled }}true{{ end }}{{ end }}
{{- end }}

{{/* The host name of the HTTPRoute, or else that of the Ingress. */}}
{{- define "windlass-hub.proxyHost" -}}
{{ if include "windlass-hub.hasRoute" . }}{{ .Values.httpRoute.host }}{{ else }}{{ .Values.ingress.host }}{{ end }}
{{- end }}

{{/* Not empty if the hubs serve plain HTTP. */}}
{{- define "windlass-hub.servesHttp" -}}
{{ if or .Values.http.enabled .Values.ingress.enabled (include "windlass-hub.hasRoute" .) }}true{{ end }}
{{- end }}

{{/* The IP families of a Service for clients. */}}
{{- define "windlass-hub.allFamilies" -}}
ipFamilyPolicy: {{ eq (len .Values.ipFamilies) 1 | ternary "SingleStack" "PreferDualStack" }}
{{- with .Values.ipFamilies }}
ipFamilies: {{ toJson . }}
{{- end }}
{{- end }}

{{/* The IP family of a headless Service, which must list each hub only once. */}}
{{- define "windlass-hub.firstFamily" -}}
ipFamilyPolicy: SingleStack
{{- with .Values.ipFamilies }}
ipFamilies: [{{ first . }}]
{{- end }}
{{- end }}

{{/* The Pods' security context. OpenShift assigns the user and the groups, and refuses the default IDs. */}}
{{- define "windlass-hub.podSecurityContext" -}}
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
