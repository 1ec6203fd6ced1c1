{{/*
Writes a map as TOML with dotted keys. Takes the prefix of the keys, and the map. Some Helm versions' `toToml` writes 60 as 60.0, which
the hub refuses.
*/}}
{{- define "windlass-hub.toml" -}}
{{- $prefix := first . }}
{{- range $key, $value := last . }}
{{- if kindIs "map" $value }}
{{- include "windlass-hub.toml" (list (printf "%s%s." $prefix $key) $value) }}
{{- else if not (kindIs "invalid" $value) }}
{{ $prefix }}{{ $key }} = {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}

{{/* The hub's configuration file. */}}
{{- define "windlass-hub.config" -}}
{{- $name := include "windlass-hub.name" . }}
{{- $values := .Values }}
{{- $api := printf "%s.%s.svc:%d" $name .Release.Namespace (int $values.api.service.port) }}
{{- $agents := printf "%s-agents.%s.svc:%d" $name .Release.Namespace (int $values.agents.service.port) }}
{{- /* The hub needs a directory of its own, and the root of a volume belongs to root. */}}
{{- $config := dict "data" "/var/lib/windlass/hub" "log_format" $values.logFormat }}
{{- $_ := set $config "advertise" ($values.agents.addresses | default (list $agents)) }}
{{- $_ := set $config "advertise_api" (append $values.api.addresses $api) }}
{{- $_ := set $config "listen_api" "[::]:7443" }}
{{- $_ := set $config "listen_agents" "[::]:7443" }}
{{- /* Not the port of the API, or the Service for agents would expose the API too. */}}
{{- $_ := set $config "listen_agents_tcp" "[::]:7445" }}
{{- $_ := set $config "listen_peers" "[::]:7444" }}
{{- with $values.controlNamespace }}
{{- $_ := set $config "control_namespace" . }}
{{- end }}
{{- if $values.metrics.enabled }}
{{- $_ := set $config "listen_metrics" "[::]:8082" }}
{{- end }}
{{- if include "windlass-hub.servesHttp" . }}
{{- $_ := set $config "listen_http" "[::]:8080" }}
{{- end }}
{{- with $values.http.trustedProxies }}
{{- $_ := set $config "trusted_proxies" . }}
{{- end }}
{{- $_ := set $config "operator_key_file" "/etc/windlass/operator-key/operator.key" }}
{{- if $values.adminPassword.existingSecret }}
{{- $_ := set $config "initial_admin_password_file" "/etc/windlass/admin-password/password" }}
{{- end }}
{{- if $values.webhook.existingSecret }}
{{- $_ := set $config "webhook_secret_file" "/etc/windlass/webhook/secret" }}
{{- end }}
{{- if $values.dex.enabled }}
{{- $_ := set $config "dex_server" (printf "http://%s-dex.%s.svc:5556" $name .Release.Namespace) }}
{{- end }}
{{- if $values.api.tls.existingSecret }}
{{- $_ := set $config "tls_certificate_file" "/etc/windlass/tls/tls.crt" }}
{{- $_ := set $config "tls_key_file" "/etc/windlass/tls/tls.key" }}
{{- end }}
{{- if $values.plugins.sidecars }}
{{- $_ := set $config "plugins" (dict "socket_directory" "/home/argocd/cmp-server/plugins") }}
{{- end }}
{{- if $values.backup.schedule }}
{{- $_ := set $config "backup" (include "windlass-hub.backup" $values.backup | fromJson) }}
{{- end }}
{{- include "windlass-hub.toml" (list "" (mergeOverwrite $config (deepCopy $values.config))) | trim }}
{{- end }}

{{/* The section `backup` of the configuration file, as JSON. */}}
{{- define "windlass-hub.backup" -}}
{{- $backup := pick . "schedule" "keep" }}
{{- if .existingClaim }}
{{- $_ := set $backup "directory" "/backups" }}
{{- end }}
{{- $s3 := dict }}
{{- range $key, $value := omit .s3 "existingSecret" }}
{{- if $value }}
{{- $_ := set $s3 $key $value }}
{{- end }}
{{- end }}
{{- if .s3.existingSecret }}
{{- $_ := set $s3 "access_key_file" "/etc/windlass/s3/access-key" }}
{{- $_ := set $s3 "secret_key_file" "/etc/windlass/s3/secret-key" }}
{{- end }}
{{- set $backup "s3" $s3 | toJson }}
{{- end }}
