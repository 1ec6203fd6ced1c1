{{- define "windlass-hub.dexSelector" -}}
app.kubernetes.io/name: windlass-dex
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/*
Replaces each string `$KEY` or `$SECRET:KEY` with a reference to an environment variable, which Dex expands. Takes a dict with the
`value`, the default `secret` and the map `env`, to which it adds the variables. Returns the dict `{"value": ...}` as JSON.
*/}}
{{- define "windlass-hub.dexSecrets" -}}
{{- $value := .value }}
{{- if kindIs "map" $value }}
{{- $value = dict }}
{{- range $key, $item := .value }}
{{- $_ := set $value $key (include "windlass-hub.dexSecrets" (dict "value" $item "secret" $.secret "env" $.env) | fromJson).value }}
{{- end }}
{{- else if kindIs "slice" $value }}
{{- $value = list }}
{{- range $item := .value }}
{{- $value = append $value (include "windlass-hub.dexSecrets" (dict "value" $item "secret" $.secret "env" $.env) | fromJson).value }}
{{- end }}
{{- else if and (kindIs "string" $value) (regexMatch "^\\$([-.a-z0-9]+:)?[-._a-zA-Z0-9]+$" (toString $value)) }}
{{- $parts := trimPrefix "$" $value | splitList ":" }}
{{- $secret := eq (len $parts) 2 | ternary (first $parts) .secret }}
{{- if not $secret }}
{{- fail (printf "dex.config refers to %s. Set dex.existingSecret to a Secret with that key" $value) }}
{{- end }}
{{- $name := printf "DEX_SECRET_%s" (sha256sum $value | trunc 12 | upper) }}
{{- $_ := set .env $name (dict "name" $secret "key" (last $parts)) }}
{{- $value = printf "$%s" $name }}
{{- end }}
{{- toJson (dict "value" $value) }}
{{- end }}

{{/* Dex's configuration file and the Secret keys of its environment variables, as JSON with the keys `config` and `env`. */}}
{{- define "windlass-hub.dex" -}}
{{- $dex := .Values.dex }}
{{- $host := include "windlass-hub.proxyHost" . }}
{{- $url := $dex.url | default (printf "https://%s%s" $host (.Values.http.path | default "")) | trimSuffix "/" }}
{{- if not (or $dex.url $host) }}
{{- fail "dex.enabled needs dex.url or ingress.host. Set dex.url to the value of url in argocd-cm" }}
{{- end }}
{{- $config := fromYaml $dex.config }}
{{- if not (and (kindIs "slice" $config.connectors) $config.connectors) }}
{{- fail "dex.config must be YAML with a list of connectors. Set it to the value of dex.config in argocd-cm" }}
{{- end }}
{{- $env := dict }}
{{- $resolved := (include "windlass-hub.dexSecrets" (dict "value" (pick $config "connectors" "staticClients") "secret" $dex.existingSecret "env" $env) | fromJson).value }}
{{- $redirecting := list "bitbucket-cloud" "gitea" "github" "gitlab" "google" "linkedin" "microsoft" "oauth" "oidc" "openshift" "saml" }}
{{- range $connector := $resolved.connectors }}
{{- if has $connector.type $redirecting }}
{{- $_ := set $connector "config" (set ($connector.config | default dict) "redirectURI" (printf "%s/api/dex/callback" $url)) }}
{{- end }}
{{- end }}
{{- $callbacks := list }}
{{- range prepend $dex.additionalUrls $url }}
{{- $callbacks = append $callbacks (printf "%s/auth/callback" (trimSuffix "/" .)) }}
{{- end }}
{{- /* Dex lets a public client without redirectURIs return to any port of localhost. */}}
{{- $clients := list
  (dict "id" "argo-cd" "name" "Windlass" "public" true "redirectURIs" $callbacks)
  (dict "id" "argo-cd-cli" "name" "Argo CD CLI" "public" true)
  (dict "id" "windlass-cli" "name" "Windlass CLI" "public" true) }}
{{- range $client := $resolved.staticClients }}
{{- /* Dex does not expand variables in clients, but has fields for their names. */}}
{{- range $field := list "id" "secret" }}
{{- $variable := get $client $field | toString | trimPrefix "$" }}
{{- if hasKey $env $variable }}
{{- $_ := set $client (printf "%sEnv" $field) $variable }}
{{- $_ := unset $client $field }}
{{- end }}
{{- end }}
{{- $clients = append $clients $client }}
{{- end }}
{{- $oauth2 := $config.oauth2 | default dict }}
{{- if not (hasKey $oauth2 "skipApprovalScreen") }}
{{- $_ := set $oauth2 "skipApprovalScreen" true }}
{{- end }}
{{- range $key, $value := dict
  "issuer" (printf "%s/api/dex" $url) "storage" (dict "type" "memory") "web" (dict "http" ":5556")
  "connectors" $resolved.connectors "staticClients" $clients "oauth2" $oauth2 }}
{{- $_ := set $config $key $value }}
{{- end }}
{{- toJson (dict "config" $config "env" $env) }}
{{- end }}
