{{- if .Values.podDisruptionBudget.enabled -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "windlass-agent.metadata" (list . "windlass-agent") | nindent 2 }}
spec:
  maxUnavailable: 1
  {{- /* A new Pod is not Ready while no hub is reachable, and must not block a drain. */}}
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- include "windlass-agent.selector" . | nindent 6 }}
{{- end }}
