apiVersion: v1
kind: ConfigMap
{{ include "windlass-hub.metadata" (list . "") }}
data:
  hub.toml: |
    {{- include "windlass-hub.config" . | nindent 4 }}
