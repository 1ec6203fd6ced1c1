{{- if .Values.networkPolicy.enabled -}}
{{- $policy := .Values.networkPolicy -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "windlass-agent.metadata" (list . "windlass-agent") | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "windlass-agent.selector" . | nindent 6 }}
  policyTypes: [Ingress, Egress]
  {{- if .Values.metrics.enabled }}
  ingress:
    - ports:
        - {protocol: TCP, port: {{ int .Values.metrics.port }}}
      {{- with $policy.metricsFrom }}
      from:
        {{- toYaml . | nindent 8 }}
      {{- end }}
  {{- end }}
  egress:
    {{- if $policy.restrictEgress }}
    - ports:
        - {protocol: UDP, port: 53}
        - {protocol: TCP, port: 53}
        {{- range $policy.apiServerPorts }}
        - {protocol: TCP, port: {{ int . }}}
        {{- end }}
        {{- $ports := list }}
        {{- range include "windlass-agent.hubs" . | splitList "," | compact }}
        {{- $ports = append $ports (splitList ":" . | last) }}
        {{- end }}
        {{- range uniq $ports }}
        - {protocol: UDP, port: {{ atoi . }}}
        - {protocol: TCP, port: {{ atoi . }}}
        {{- end }}
    {{- with $policy.extraEgress }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
    {{- else }}
    {{- /* An explicit rule keeps the agent working in a namespace that denies all traffic by default. */}}
    - {}
    {{- end }}
{{- end }}
