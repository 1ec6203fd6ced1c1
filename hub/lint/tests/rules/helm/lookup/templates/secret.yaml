{{/* A lookup in a comment, a string or a field is no call. */}}
# {{ "lookup" }} {{ .Values.lookup }} lookup
{{- $old := lookup "v1" "Secret" .Release.Namespace "web" }}
