{{/*
The Secrets that the hubs read as files, as JSON: for each directory in /etc/windlass, the Secret's name and its key for each file.
They are mounted as directories, because the kubelet does not update a `subPath`.
*/}}
{{- define "windlass-hub.secrets" -}}
{{- $secrets := dict }}
{{- with .Values }}
{{- range $directory, $secret := dict
  "operator-key" (list .operatorKey.existingSecret (dict "operator.key" .operatorKey.key))
  "admin-password" (list .adminPassword.existingSecret (dict "password" .adminPassword.key))
  "webhook" (list .webhook.existingSecret (dict "secret" .webhook.key))
  "tls" (list .api.tls.existingSecret (dict "tls.crt" "tls.crt" "tls.key" "tls.key"))
  "s3" (list .backup.s3.existingSecret (dict "access-key" "AWS_ACCESS_KEY_ID" "secret-key" "AWS_SECRET_ACCESS_KEY")) }}
{{- if first $secret }}
{{- $_ := set $secrets $directory (dict "name" (first $secret) "files" (last $secret)) }}
{{- end }}
{{- end }}
{{- end }}
{{- toJson $secrets }}
{{- end }}

{{- define "windlass-hub.volumes" -}}
- name: config
  configMap:
    name: {{ include "windlass-hub.name" . }}
- name: tmp
  emptyDir: {}
{{- if not .Values.operatorKey.existingSecret }}
# The hub copies the generated key here from its Secret, which does not exist yet when the first Pod starts.
- name: operator-key
  emptyDir:
    medium: Memory
    sizeLimit: 1Mi
{{- end }}
{{- range $directory, $secret := include "windlass-hub.secrets" . | fromJson }}
- name: {{ $directory }}
  secret:
    secretName: {{ quote $secret.name }}
    defaultMode: 288 # 0440
    items:
      {{- range $file, $key := $secret.files }}
      - key: {{ quote $key }}
        path: {{ $file }}
      {{- end }}
{{- end }}
{{- with .Values.backup.existingClaim }}
- name: backups
  persistentVolumeClaim:
    claimName: {{ quote . }}
{{- end }}
{{- if .Values.plugins.sidecars }}
{{- range list "var-files" "plugins" "no-token" }}
- name: {{ . }}
  emptyDir: {}
{{- end }}
{{- end }}
{{- if .Values.plugins.definitions }}
- name: argocd-cmp-cm
  configMap:
    name: {{ include "windlass-hub.name" . }}-plugins
{{- end }}
{{- with .Values.extraVolumes }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{- define "windlass-hub.volumeMounts" -}}
- name: data
  mountPath: /var/lib/windlass
- name: config
  mountPath: /etc/windlass/config
  readOnly: true
- name: tmp
  mountPath: /tmp
{{- if not .Values.operatorKey.existingSecret }}
- name: operator-key
  mountPath: /etc/windlass/operator-key
{{- end }}
{{- range $directory, $_ := include "windlass-hub.secrets" . | fromJson }}
- name: {{ $directory }}
  mountPath: /etc/windlass/{{ $directory }}
  readOnly: true
{{- end }}
{{- if .Values.backup.existingClaim }}
- name: backups
  mountPath: /backups
{{- end }}
{{- if .Values.plugins.sidecars }}
- name: plugins
  mountPath: /home/argocd/cmp-server/plugins
{{- end }}
{{- with .Values.extraVolumeMounts }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/* The settings are variables instead of arguments, so that commands started with `kubectl exec` get them too. */}}
{{- define "windlass-hub.env" -}}
{{- $name := include "windlass-hub.name" . -}}
- name: WINDLASS_HUB_CONFIG
  value: /etc/windlass/config/hub.toml
- name: WINDLASS_HUB_STATEFUL_SET
  value: {{ $name }}
- name: WINDLASS_HUB_NAME
  valueFrom:
    fieldRef:
      fieldPath: metadata.name
- name: WINDLASS_HUB_ADVERTISE_PEERS
  value: $(WINDLASS_HUB_NAME).{{ $name }}-peers.{{ .Release.Namespace }}.svc:7444
{{- if not .Values.operatorKey.existingSecret }}
- name: WINDLASS_HUB_OPERATOR_KEY_SECRET
  value: {{ $name }}-operator-key
{{- end }}
{{- if .Values.agent.enabled }}
- name: WINDLASS_HUB_IN_CLUSTER_SECRET
  value: {{ $name }}-in-cluster
{{- end }}
{{- if .Values.awaitRestore }}
- name: WINDLASS_HUB_AWAIT_RESTORE
  value: "true"
{{- end }}
{{- with .Values.extraEnv }}
{{ toYaml . }}
{{- end }}
{{- end }}
