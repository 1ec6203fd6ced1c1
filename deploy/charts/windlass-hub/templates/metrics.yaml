{{- if .Values.metrics.enabled }}
{{- $labels := include "windlass-hub.labels" . | fromYaml }}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "windlass-hub.metricsName" . }}
  namespace: {{ .Release.Namespace | quote }}
  # ServiceMonitors for Argo CD's application controller select the name `argocd-metrics`.
  labels:
    {{- merge (dict "app.kubernetes.io/name" "argocd-metrics") $labels | toYaml | nindent 4 }}
spec:
  clusterIP: None
  # A hub without a leader is not ready, and its metrics show why.
  publishNotReadyAddresses: true
  ports:
    - name: metrics
      port: 8082
      targetPort: metrics
  {{- include "windlass-hub.firstFamily" . | nindent 2 }}
  selector:
    {{- include "windlass-hub.selector" . | nindent 4 }}
{{- if .Values.metrics.serviceMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "windlass-hub.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- merge dict .Values.metrics.serviceMonitor.labels $labels | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: argocd-metrics
      app.kubernetes.io/part-of: windlass
      app.kubernetes.io/instance: {{ .Release.Name | quote }}
  endpoints:
    - port: metrics
      interval: {{ .Values.metrics.serviceMonitor.interval }}
{{- end }}
{{- end }}
