apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "windlass-agent.metadata" (list . "windlass-agent") | nindent 2 }}
  {{- with .Values.serviceAccount.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
