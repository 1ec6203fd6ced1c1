{{/* The sidecars of config management plugins. Volume names and paths are those of Argo CD's repo server. */}}
{{- define "windlass-hub.pluginSidecars" -}}
{{- range .Values.plugins.sidecars }}
{{- $sidecar := deepCopy . }}
{{- $context := mergeOverwrite (deepCopy $.Values.securityContext) ($sidecar.securityContext | default dict) }}
{{- /* Only the owner of a plugin's socket may connect to it, so the sidecar runs as the Pod's user, like the hub. */}}
{{- $_ := set $sidecar "securityContext" (omit $context "runAsUser") }}
{{- with $.Values.securityContext.runAsUser }}
{{- $_ := set $sidecar.securityContext "runAsUser" . }}
{{- end }}
{{- $mounts := $sidecar.volumeMounts | default list }}
{{- $paths := list }}
{{- range $mounts }}
{{- $paths = append $paths (clean .mountPath) }}
{{- end }}
{{- /* The hub's ServiceAccount can read the operator key. Kubernetes mounts no token where a volume is mounted. */}}
{{- range $path, $volume := dict "/var/run/argocd" "var-files" "/home/argocd/cmp-server/plugins" "plugins" "/var/run/secrets/kubernetes.io/serviceaccount" "no-token" }}
{{- if not (has $path $paths) }}
{{- $mounts = append $mounts (dict "name" $volume "mountPath" $path) }}
{{- end }}
{{- end }}
{{- $_ := set $sidecar "volumeMounts" $mounts }}
{{ toYaml (list $sidecar) }}
{{- end }}
{{- end }}

{{/* The init container that provides the program which the sidecars run. */}}
{{- define "windlass-hub.pluginServer" -}}
- name: copy-cmp-server
  image: {{ quote .Values.plugins.argocdImage }}
  command: [/bin/cp, -f, /usr/local/bin/argocd, /var/run/argocd/argocd-cmp-server]
  securityContext:
    {{- toYaml .Values.securityContext | nindent 4 }}
  volumeMounts:
    - {name: var-files, mountPath: /var/run/argocd}
    - {name: no-token, mountPath: /var/run/secrets/kubernetes.io/serviceaccount}
{{- end }}
