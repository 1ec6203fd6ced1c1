{{- include "windlass-hub.validate" . }}
apiVersion: apps/v1
kind: StatefulSet
{{ include "windlass-hub.metadata" (list . "") }}
spec:
  replicas: {{ int .Values.replicas }}
  serviceName: {{ include "windlass-hub.name" . }}-peers
  # No hub becomes ready without the others, so all must start together. Updates still replace one Pod at a time.
  podManagementPolicy: Parallel
  minReadySeconds: {{ int .Values.minReadySeconds }}
  selector:
    matchLabels:
      {{- include "windlass-hub.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- merge dict .Values.podLabels (include "windlass-hub.labels" . | fromYaml) | toYaml | nindent 8 }}
      annotations:
        {{- $checksum := include "windlass-hub.config" . | sha256sum }}
        {{- with .Values.plugins.definitions }}
        {{- $checksum = print $checksum (toJson .) | sha256sum }}
        {{- end }}
        {{- merge (dict "checksum/config" $checksum) .Values.podAnnotations (dict "kubectl.kubernetes.io/default-container" "hub") | toYaml | nindent 8 }}
    spec:
      serviceAccountName: {{ include "windlass-hub.serviceAccountName" . }}
      automountServiceAccountToken: true
      # The variables for a Service named windlass-hub would share the prefix of the hub's settings.
      enableServiceLinks: false
      # A hub that is scaled away keeps voting until the other hubs have removed it.
      terminationGracePeriodSeconds: 60
      {{- range $field := list "imagePullSecrets" "priorityClassName" "nodeSelector" "tolerations" "affinity" "topologySpreadConstraints" }}
      {{- with get $.Values $field }}
      {{- dict $field . | toYaml | nindent 6 }}
      {{- end }}
      {{- end }}
      {{- if not .Values.topologySpreadConstraints }}
      topologySpreadConstraints:
        {{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
        - topologyKey: {{ . }}
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "windlass-hub.selector" $ | nindent 14 }}
        {{- end }}
      {{- end }}
      securityContext:
        {{- include "windlass-hub.podSecurityContext" . | nindent 8 }}
      {{- if or .Values.extraInitContainers .Values.plugins.sidecars }}
      initContainers:
        {{- if .Values.plugins.sidecars }}
        {{- include "windlass-hub.pluginServer" . | nindent 8 }}
        {{- end }}
        {{- with .Values.extraInitContainers }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- end }}
      containers:
        - name: hub
          image: {{ include "windlass-hub.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [serve]
          env:
            {{- include "windlass-hub.env" . | nindent 12 }}
          {{- with .Values.extraEnvFrom }}
          envFrom:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          ports:
            - {name: https, containerPort: 7443, protocol: TCP}
            - {name: agents, containerPort: 7443, protocol: UDP}
            - {name: agents-tcp, containerPort: 7445, protocol: TCP}
            - {name: peers, containerPort: 7444, protocol: UDP}
            {{- if include "windlass-hub.servesHttp" . }}
            - {name: http, containerPort: 8080, protocol: TCP}
            {{- end }}
            {{- if .Values.metrics.enabled }}
            - {name: metrics, containerPort: 8082, protocol: TCP}
            {{- end }}
          # A hub opens no port while it waits for other hubs or for a restore, and a restart would not shorten that wait.
          startupProbe:
            httpGet: {scheme: HTTPS, port: https, path: /healthz}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 1000000
          readinessProbe:
            httpGet: {scheme: HTTPS, port: https, path: /readyz}
            periodSeconds: 2
            timeoutSeconds: 5
          livenessProbe:
            httpGet: {scheme: HTTPS, port: https, path: /healthz}
            periodSeconds: 10
            timeoutSeconds: 10
            failureThreshold: 6
          lifecycle:
            # Keep serving until the Services no longer send new connections to this Pod.
            preStop:
              sleep:
                seconds: 3
          terminationMessagePolicy: FallbackToLogsOnError
          resources:
            {{- toYaml (.Values.resources | default dict) | nindent 12 }}
          securityContext:
            {{- toYaml .Values.securityContext | nindent 12 }}
          volumeMounts:
            {{- include "windlass-hub.volumeMounts" . | nindent 12 }}
        {{- with include "windlass-hub.pluginSidecars" . | trim }}
        {{- nindent 8 . }}
        {{- end }}
        {{- with .Values.extraContainers }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      volumes:
        {{- include "windlass-hub.volumes" . | nindent 8 }}
  # These fields are immutable, so they must not depend on the chart's version.
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        {{- with .Values.persistence.annotations }}
        annotations:
          {{- toYaml . | nindent 10 }}
        {{- end }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size }}
