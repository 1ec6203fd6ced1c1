{{- if .Values.token.value -}}
apiVersion: v1
kind: Secret
metadata:
  {{- include "windlass-agent.metadata" (list . "windlass-agent-token") | nindent 2 }}
type: Opaque
data:
  {{ .Values.token.key | quote }}: {{ .Values.token.value | b64enc | quote }}
{{- end }}
