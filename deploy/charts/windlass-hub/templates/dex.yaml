{{- if .Values.dex.enabled }}
{{- $dex := include "windlass-hub.dex" . | fromJson }}
{{- $name := printf "%s-dex" (include "windlass-hub.name" .) }}
# A Secret, because dex.config can contain credentials.
apiVersion: v1
kind: Secret
{{ include "windlass-hub.metadata" (list . "-dex") }}
data:
  config.yaml: {{ toJson $dex.config | b64enc }}
---
apiVersion: v1
kind: Service
{{ include "windlass-hub.metadata" (list . "-dex") }}
spec:
  selector:
    {{- include "windlass-hub.dexSelector" . | nindent 4 }}
  ports:
    - name: dex
      port: 5556
---
apiVersion: apps/v1
kind: Deployment
{{ include "windlass-hub.metadata" (list . "-dex") }}
spec:
  # Dex keeps its keys and sign-in attempts in memory, so two Pods cannot serve together.
  replicas: 1
  strategy:
    type: Recreate
  selector:
    matchLabels:
      {{- include "windlass-hub.dexSelector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "windlass-hub.dexSelector" . | nindent 8 }}
      annotations:
        checksum/config: {{ toJson $dex.config | sha256sum | quote }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      {{- range $key := list "imagePullSecrets" "nodeSelector" "tolerations" }}
      {{- with get $.Values $key }}
      {{ $key }}: {{ toJson . }}
      {{- end }}
      {{- end }}
      securityContext: {{ include "windlass-hub.podSecurityContext" . | fromYaml | toJson }}
      containers:
        - name: dex
          image: {{ quote .Values.dex.image }}
          command: [dex, serve, /etc/dex/windlass/config.yaml]
          {{- if or $dex.env .Values.dex.extraEnv }}
          env:
            {{- range $variable, $reference := $dex.env }}
            - name: {{ $variable }}
              valueFrom:
                secretKeyRef: {{ toJson $reference }}
            {{- end }}
            {{- range .Values.dex.extraEnv }}
            - {{ toJson . }}
            {{- end }}
          {{- end }}
          ports:
            - name: dex
              containerPort: 5556
          readinessProbe:
            httpGet:
              path: {{ regexReplaceAll "^https://[^/]+" $dex.config.issuer "" }}/healthz
              port: dex
          resources: {{ toJson .Values.dex.resources }}
          securityContext: {{ toJson .Values.securityContext }}
          volumeMounts:
            - name: config
              mountPath: /etc/dex/windlass
              readOnly: true
            - name: tmp
              mountPath: /tmp
            {{- range .Values.dex.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        - name: config
          secret:
            secretName: {{ $name }}
        - name: tmp
          emptyDir: {}
        {{- range .Values.dex.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
{{ include "windlass-hub.metadata" (list . "-dex") }}
spec:
  podSelector:
    matchLabels:
      {{- include "windlass-hub.dexSelector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - {protocol: TCP, port: 5556}
      from:
        - podSelector:
            matchLabels:
              {{- include "windlass-hub.selector" . | nindent 14 }}
{{- end }}
{{- end }}
