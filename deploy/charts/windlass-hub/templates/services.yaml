apiVersion: v1
kind: Service
{{ include "windlass-hub.metadata" (list . "" .Values.api.service.annotations) }}
spec:
  {{- with .Values.api.service }}
  type: {{ .type }}
  ports:
    - name: https
      port: {{ int .port }}
      targetPort: https
      appProtocol: https
      {{- with .nodePort }}
      nodePort: {{ int . }}
      {{- end }}
  {{- with .spec }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
  {{- end }}
  {{- include "windlass-hub.allFamilies" . | nindent 2 }}
  selector:
    {{- include "windlass-hub.selector" . | nindent 4 }}
---
apiVersion: v1
kind: Service
{{ include "windlass-hub.metadata" (list . "-agents" .Values.agents.service.annotations) }}
spec:
  {{- with .Values.agents.service }}
  type: {{ .type }}
  ports:
    - name: agents
      protocol: UDP
      port: {{ int .port }}
      targetPort: agents
      {{- with .nodePort }}
      nodePort: {{ int . }}
      {{- end }}
    {{- if $.Values.agents.tcp }}
    - name: agents-tcp
      protocol: TCP
      port: {{ int .port }}
      targetPort: agents-tcp
      {{- with .nodePort }}
      nodePort: {{ int . }}
      {{- end }}
    {{- end }}
  {{- with .spec }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
  {{- end }}
  {{- include "windlass-hub.allFamilies" . | nindent 2 }}
  selector:
    {{- include "windlass-hub.selector" . | nindent 4 }}
    {{- if .Values.agents.blocked }}
    # No Pod has this label. Deleting the Service instead would release the address of its load balancer.
    windlass.io/agents-blocked: "true"
    {{- end }}
---
apiVersion: v1
kind: Service
{{ include "windlass-hub.metadata" (list . "-peers") }}
spec:
  clusterIP: None
  # The hubs need these names to elect a leader, and become ready only afterwards.
  publishNotReadyAddresses: true
  ports:
    - name: peers
      protocol: UDP
      port: 7444
      targetPort: peers
  {{- include "windlass-hub.firstFamily" . | nindent 2 }}
  selector:
    {{- include "windlass-hub.selector" . | nindent 4 }}
{{- if include "windlass-hub.servesHttp" . }}
---
# A Service of its own, so that a load balancer for HTTPS never exposes plain HTTP.
apiVersion: v1
kind: Service
{{ include "windlass-hub.metadata" (list . "-http") }}
spec:
  ports:
    - name: http
      port: 80
      targetPort: http
      appProtocol: http
    {{- if include "windlass-hub.hasRoute" . }}
    # The same listener. A Gateway forwards gRPC to this port with HTTP/2.
    - name: grpc
      port: 81
      targetPort: http
      appProtocol: kubernetes.io/h2c
    {{- end }}
  {{- include "windlass-hub.allFamilies" . | nindent 2 }}
  selector:
    {{- include "windlass-hub.selector" . | nindent 4 }}
{{- end }}
