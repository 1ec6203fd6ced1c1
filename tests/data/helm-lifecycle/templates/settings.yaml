apiVersion: v1
kind: ConfigMap
metadata:
  name: settings
data:
  colour: {{ .Values.colour }}
  release: "revision {{ .Release.Revision }}, install {{ .Release.IsInstall }}, upgrade {{ .Release.IsUpgrade }}"
{{- if .Values.extra }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: extra
{{- end }}
