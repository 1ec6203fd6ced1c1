{{- define "windlass-hub.ingressRule" -}}
- ports:
    - protocol: {{ .protocol }}
      port: {{ .port }}
  {{- with .from }}
  from:
    {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end }}

{{- if .Values.networkPolicy.enabled }}
{{- $policy := .Values.networkPolicy }}
{{- $hubs := list (dict "podSelector" (dict "matchLabels" (include "windlass-hub.selector" . | fromYaml))) }}
{{- $agents := $policy.agentsFrom }}
{{- if and $agents .Values.agent.enabled }}
{{- $agents = append $agents (dict "podSelector" (dict "matchLabels" (dict "app.kubernetes.io/name" "windlass-agent"))) }}
{{- end }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
{{ include "windlass-hub.metadata" (list . "") }}
spec:
  podSelector:
    matchLabels:
      {{- include "windlass-hub.selector" . | nindent 6 }}
  policyTypes: [Ingress{{ if $policy.egress }}, Egress{{ end }}]
  ingress:
    {{- include "windlass-hub.ingressRule" (dict "protocol" "UDP" "port" 7444 "from" $hubs) | nindent 4 }}
    {{- include "windlass-hub.ingressRule" (dict "protocol" "UDP" "port" 7443 "from" $agents) | nindent 4 }}
    {{- include "windlass-hub.ingressRule" (dict "protocol" "TCP" "port" 7445 "from" $agents) | nindent 4 }}
    {{- include "windlass-hub.ingressRule" (dict "protocol" "TCP" "port" 7443 "from" $policy.apiFrom) | nindent 4 }}
    {{- if include "windlass-hub.servesHttp" . }}
    {{- include "windlass-hub.ingressRule" (dict "protocol" "TCP" "port" 8080 "from" $policy.httpFrom) | nindent 4 }}
    {{- end }}
    {{- if .Values.metrics.enabled }}
    {{- include "windlass-hub.ingressRule" (dict "protocol" "TCP" "port" 8082 "from" $policy.metricsFrom) | nindent 4 }}
    {{- end }}
  {{- with $policy.egress }}
  egress:
    - ports:
        - {protocol: UDP, port: 7444}
      to:
        {{- toYaml $hubs | nindent 8 }}
    - ports:
        - {protocol: UDP, port: 53}
        - {protocol: TCP, port: 53}
    {{- if $.Values.dex.enabled }}
    - ports:
        - {protocol: TCP, port: 5556}
      to:
        - podSelector:
            matchLabels:
              {{- include "windlass-hub.dexSelector" $ | nindent 14 }}
    {{- end }}
    {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end }}
