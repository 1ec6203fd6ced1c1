{{- if .Values.metrics.enabled -}}
{{- /* The Service's name becomes the `job` label, which the alerts use. */ -}}
apiVersion: v1
kind: Service
metadata:
  {{- include "windlass-agent.metadata" (list . "windlass-agent") | nindent 2 }}
spec:
  clusterIP: None
  {{- /* An agent that has never reached a hub is not Ready, and its metrics show that. */}}
  publishNotReadyAddresses: true
  selector:
    {{- include "windlass-agent.selector" . | nindent 4 }}
  ports:
    - name: metrics
      port: {{ int .Values.metrics.port }}
{{- if .Values.metrics.serviceMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: windlass-agent
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- toYaml (merge (dict) .Values.metrics.serviceMonitor.labels (include "windlass-agent.labels" . | fromYaml)) | nindent 4 }}
spec:
  selector:
    matchLabels:
      {{- include "windlass-agent.selector" . | nindent 6 }}
  endpoints:
    - port: metrics
      interval: {{ .Values.metrics.serviceMonitor.interval | quote }}
{{- end }}
{{- end }}
