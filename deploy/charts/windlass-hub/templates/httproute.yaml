{{- if include "windlass-hub.hasRoute" . }}
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
{{ include "windlass-hub.metadata" (list . "" .Values.httpRoute.annotations) }}
spec:
  parentRefs:
    {{- toYaml .Values.httpRoute.parentRefs | nindent 4 }}
  hostnames: [{{ quote .Values.httpRoute.host }}]
  # Watches and logs are streams, so requests have no time limit.
  rules:
    {{- /* A call of native gRPC has no sub-path, so clients use gRPC-web there. */}}
    {{- if not .Values.http.path }}
    - matches:
        - headers: [{name: content-type, value: application/grpc}]
        - headers: [{name: content-type, value: application/grpc+proto}]
      backendRefs:
        - name: {{ include "windlass-hub.name" . }}-http
          port: 81
      timeouts:
        request: 0s
    {{- end }}
    - backendRefs:
        - name: {{ include "windlass-hub.name" . }}-http
          port: 80
      {{- with .Values.http.path }}
      matches:
        - path: {type: PathPrefix, value: {{ quote . }}}
      {{- end }}
      timeouts:
        request: 0s
{{- end }}
