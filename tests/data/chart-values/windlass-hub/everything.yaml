replicas: 5
image: {digest: "sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef", pullPolicy: Always}
imagePullSecrets: [{name: registry}]
operatorKey: {existingSecret: windlass-keys}
adminPassword: {existingSecret: windlass-keys}
webhook: {existingSecret: windlass-keys, key: github}
api:
  addresses: ["api.example.com:443", "[2001:db8::1]:443"]
  tls: {existingSecret: api-tls}
  service:
    type: LoadBalancer
    port: 443
    annotations: {example.com/internal: "true"}
    spec: {loadBalancerSourceRanges: [192.0.2.0/24], externalTrafficPolicy: Local}
agents:
  addresses: ["agents.example.com:30443"]
  service: {type: NodePort, nodePort: 30443}
http: {trustedProxies: [10.244.0.0/16, "fd00::/8"]}
ingress:
  enabled: true
  host: windlass.example.com
  className: nginx
  tlsSecret: ingress-tls
  annotations: {nginx.ingress.kubernetes.io/proxy-read-timeout: "3600"}
ipFamilies: [IPv4]
persistence: {size: 50Gi, storageClass: fast, annotations: {example.com/snapshots: daily}}
backup:
  schedule: 0 3 * * *
  keep: 7
  s3: {bucket: backups, prefix: "a \"quoted\" <prefix>", endpoint: "https://s3.example.com", region: eu-central-1, existingSecret: s3}
logFormat: text
config:
  git: {poll_seconds: 60, local: false}
  # Go prints a float of this size with an exponent.
  limits: {source_file_bytes: 33554432}
  metrics: {application_labels: [team, tier]}
  outgoing: {private_networks: []}
  backup: {s3: {path_style: true}}
metrics:
  serviceMonitor: {enabled: true, interval: 1m, labels: {release: prometheus}}
networkPolicy:
  apiFrom: [{ipBlock: {cidr: 192.0.2.0/24}}]
  httpFrom: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: ingress}}}]
  egress: [{ports: [{port: 443}, {port: 6443}]}]
serviceAccount:
  annotations: {eks.amazonaws.com/role-arn: "arn:aws:iam::111122223333:role/windlass"}
resources: {limits: {memory: 4Gi}}
priorityClassName: system-cluster-critical
nodeSelector: {kubernetes.io/os: linux}
tolerations: [{key: platform, operator: Exists}]
affinity:
  podAntiAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      - topologyKey: kubernetes.io/hostname
        labelSelector: {matchLabels: {app.kubernetes.io/name: windlass-hub}}
topologySpreadConstraints:
  - {topologyKey: example.com/rack, maxSkew: 1, whenUnsatisfiable: DoNotSchedule}
commonLabels: {team: platform}
podLabels: {azure.workload.identity/use: "true"}
podAnnotations: {example.com/scrape: "false"}
extraEnv: [{name: RUST_LOG, value: windlass=debug}]
extraEnvFrom: [{configMapRef: {name: proxy}}]
extraVolumes: [{name: authorities, configMap: {name: authorities}}]
extraVolumeMounts: [{name: authorities, mountPath: /etc/authorities}]
extraInitContainers:
  - name: prepare
    image: registry.example.com/prepare:1
    securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
extraContainers:
  - name: sidecar
    image: registry.example.com/sidecar:1
    securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
plugins:
  definitions:
    cue: {generate: {command: [cue, export]}}
  sidecars:
    - name: cue
      image: registry.example.com/cue:1
      command: [/var/run/argocd/argocd-cmp-server]
      securityContext: {runAsNonRoot: true, runAsUser: 999}
      volumeMounts:
        - {name: var-files, mountPath: /var/run/argocd}
        - {name: argocd-cmp-cm, mountPath: /home/argocd/cmp-server/config/plugin.yaml, subPath: cue.yaml}
