{{/* Refuses combinations of values that values.schema.json cannot explain well. */}}
{{- define "windlass-hub.validate" -}}
{{- $values := .Values }}
{{- if not (regexMatch "^[a-z][-a-z0-9]{0,39}$" .Release.Name) }}
{{- fail "the release name must start with a letter, and have no dots and at most 40 characters, because it is part of Service names" }}
{{- end }}

{{- $replacements := dict
  "data" "persistence" "name" "the release name" "node" "replicas" "log_format" "logFormat"
  "advertise" "agents.addresses" "advertise_api" "api.addresses" "advertise_peers" "the release name"
  "listen_api" "api.service.port" "listen_agents" "agents.service.port" "listen_agents_tcp" "agents.tcp" "listen_peers" "ipFamilies"
  "listen_metrics" "metrics.enabled" "listen_http" "http.enabled" "trusted_proxies" "http.trustedProxies"
  "operator_key_file" "operatorKey.existingSecret" "initial_admin_password_file" "adminPassword.existingSecret"
  "webhook_secret_file" "webhook.existingSecret" "tls_certificate_file" "api.tls.existingSecret" "tls_key_file" "api.tls.existingSecret" }}
{{- range $key, $_ := $values.config }}
{{- with get $replacements $key }}
{{- fail (printf "config.%s is managed by the chart. Remove it, and see %s" $key .) }}
{{- end }}
{{- end }}

{{- range $group := list "commonLabels" "podLabels" }}
{{- range $key, $_ := get $values $group }}
{{- if hasKey (include "windlass-hub.labels" (dict "Release" $.Release "Chart" $.Chart "Values" dict) | fromYaml) $key }}
{{- fail (printf "%s sets the label %s, which is managed by the chart. Remove it" $group $key) }}
{{- end }}
{{- end }}
{{- end }}

{{- if and $values.ingress.enabled (not $values.ingress.host) }}
{{- fail "ingress.enabled needs ingress.host. Set it to the host name at which users reach the Ingress" }}
{{- end }}
{{- if include "windlass-hub.hasRoute" . }}
{{- if not (and $values.httpRoute.host $values.httpRoute.parentRefs) }}
{{- fail "httpRoute.enabled needs httpRoute.host and httpRoute.parentRefs. Set them to the host name and to a Gateway's HTTPS listener" }}
{{- end }}
{{- end }}
{{- if and (include "windlass-hub.servesHttp" .) $values.networkPolicy.enabled (not $values.networkPolicy.httpFrom) }}
{{- fail "the plain HTTP port needs networkPolicy.httpFrom. Set it to the Pods of your Gateway or Ingress controller, such as [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: gateways}}}]" }}
{{- end }}
{{- if and $values.metrics.serviceMonitor.enabled (not $values.metrics.enabled) }}
{{- fail "metrics.serviceMonitor.enabled needs metrics.enabled. Turn on both or neither" }}
{{- end }}
{{- if and (not $values.serviceAccount.create) (not $values.serviceAccount.name) }}
{{- fail "serviceAccount.create is false. Set serviceAccount.name to an existing ServiceAccount" }}
{{- end }}

{{- with $values.backup }}
{{- if and (not .s3.bucket) (compact (values .s3)) }}
{{- fail "backup.s3 has settings but no bucket. Set backup.s3.bucket" }}
{{- end }}
{{- if and .schedule (not (or .existingClaim .s3.bucket)) }}
{{- fail "backup.schedule needs a destination. Set backup.s3.bucket or backup.existingClaim" }}
{{- end }}
{{- if and (not .schedule) (or .existingClaim .s3.bucket) }}
{{- fail "backup has a destination but no schedule. Set backup.schedule, for example to \"0 3 * * *\"" }}
{{- end }}
{{- end }}

{{- if and $values.awaitRestore (not $values.operatorKey.existingSecret) }}
{{- fail "awaitRestore needs the operator key of the backup. Put the key into a Secret, and set operatorKey.existingSecret" }}
{{- end }}
{{- if and $values.agent.enabled (ne (int $values.agents.service.port) 7443) (hasSuffix ".svc:7443" (first $values.agent.hubs)) }}
{{- fail "agents.service.port is not 7443. Set agent.hubs to the Service's address with that port" }}
{{- end }}
{{- end }}
