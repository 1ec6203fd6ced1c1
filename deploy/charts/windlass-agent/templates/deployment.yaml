{{- include "windlass-agent.validate" . -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "windlass-agent.metadata" (list . "windlass-agent") | nindent 2 }}
  {{- with .Values.clusterName }}
  annotations:
    windlass.io/cluster: {{ . | quote }}
  {{- end }}
spec:
  replicas: {{ int .Values.replicas }}
  minReadySeconds: {{ int .Values.minReadySeconds }}
  progressDeadlineSeconds: {{ int .Values.progressDeadlineSeconds }}
  strategy:
    {{- if .Values.persistence.existingClaim }}
    type: Recreate
    {{- else }}
    type: RollingUpdate
    rollingUpdate:
      maxSurge: 1
      maxUnavailable: 0
    {{- end }}
  selector:
    matchLabels:
      {{- include "windlass-agent.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- $own := dict "app.kubernetes.io/name" "windlass-agent" "app.kubernetes.io/part-of" "windlass" }}
        {{- toYaml (merge $own .Values.podLabels) | nindent 8 }}
      {{- $annotations := deepCopy .Values.podAnnotations }}
      {{- with .Values.token.value }}
      {{- /* The agent reads its token only when it starts. */}}
      {{- $_ := set $annotations "checksum/token" (printf "windlass-agent %s" . | sha256sum) }}
      {{- end }}
      {{- with $annotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: windlass-agent
      {{- range $field := list "priorityClassName" "imagePullSecrets" "nodeSelector" "tolerations" "affinity" "topologySpreadConstraints" }}
      {{- with index $.Values $field }}
      {{- toYaml (dict $field .) | nindent 6 }}
      {{- end }}
      {{- end }}
      securityContext:
        {{- include "windlass-agent.podSecurityContext" . | nindent 8 }}
      containers:
        - name: agent
          image: {{ include "windlass-agent.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [--in-cluster, --data, /var/lib/windlass-agent]
          env:
            {{- if .Values.allowExec }}
            - name: WINDLASS_AGENT_ALLOW_EXEC
              value: "true"
            {{- end }}
            {{- if .Values.airGapped }}
            - name: WINDLASS_AGENT_AIR_GAPPED
              value: "true"
            {{- else }}
            - name: WINDLASS_AGENT_HUBS
              value: {{ include "windlass-agent.hubs" . | quote }}
            {{- end }}
            {{- if .Values.token.rootPinKey }}
            - name: WINDLASS_AGENT_ROOT_PIN
              valueFrom:
                secretKeyRef:
                  name: {{ include "windlass-agent.tokenSecret" . | quote }}
                  key: {{ .Values.token.rootPinKey | quote }}
            {{- else if .Values.rootPin }}
            - name: WINDLASS_AGENT_ROOT_PIN
              value: {{ .Values.rootPin | quote }}
            {{- end }}
            - name: WINDLASS_AGENT_LOG_FORMAT
              value: {{ .Values.logFormat }}
            - name: MALLOC_ARENA_MAX
              value: "1"
            - name: WINDLASS_AGENT_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            {{- if not .Values.airGapped }}
            - name: WINDLASS_AGENT_POD_TEMPLATE_HASH
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['pod-template-hash']
            {{- end }}
            - name: WINDLASS_TOKEN
              valueFrom:
                secretKeyRef:
                  name: {{ include "windlass-agent.tokenSecret" . | quote }}
                  key: {{ .Values.token.key | quote }}
                  optional: {{ not .Values.token.rootPinKey }}
            {{- with .Values.clusterName }}
            - name: WINDLASS_AGENT_CLUSTER_NAME
              value: {{ . | quote }}
            {{- end }}
            {{- range $name, $pairs := dict "LABELS" .Values.clusterLabels "ENDPOINTS" .Values.endpoints "LIMITS" .Values.limits }}
            {{- with $pairs }}
            - name: WINDLASS_AGENT_{{ $name }}
              value: {{ include "windlass-agent.pairs" . | quote }}
            {{- end }}
            {{- end }}
            {{- if .Values.metrics.enabled }}
            - name: WINDLASS_AGENT_LISTEN_METRICS
              value: "[::]:{{ int .Values.metrics.port }}"
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- if .Values.metrics.enabled }}
          ports:
            - name: metrics
              containerPort: {{ int .Values.metrics.port }}
          {{- end }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - name: data
              mountPath: /var/lib/windlass-agent
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          readinessProbe:
            exec:
              command: [/usr/local/bin/windlass-agent, --check-ready, --data, /var/lib/windlass-agent]
            periodSeconds: 5
            timeoutSeconds: 5
          livenessProbe:
            exec:
              command: [/usr/local/bin/windlass-agent, --check-alive, --data, /var/lib/windlass-agent]
            periodSeconds: 30
            timeoutSeconds: 20
      volumes:
        - name: data
          {{- if .Values.persistence.existingClaim }}
          persistentVolumeClaim:
            claimName: {{ .Values.persistence.existingClaim | quote }}
          {{- else }}
          emptyDir:
            sizeLimit: {{ .Values.persistence.sizeLimit | quote }}
          {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      terminationGracePeriodSeconds: 15
