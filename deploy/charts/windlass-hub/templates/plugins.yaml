{{- with .Values.plugins.definitions }}
apiVersion: v1
kind: ConfigMap
{{ include "windlass-hub.metadata" (list $ "-plugins") }}
data:
  {{- range $name, $spec := . }}
  {{ $name }}.yaml: |
    {{- dict "apiVersion" "argoproj.io/v1alpha1" "kind" "ConfigManagementPlugin" "metadata" (dict "name" $name) "spec" $spec | toYaml | nindent 4 }}
  {{- end }}
{{- end }}
