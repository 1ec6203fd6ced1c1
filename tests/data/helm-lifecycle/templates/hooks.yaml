{{- range $event := list "pre-install" "post-install" "pre-upgrade" "post-upgrade" "pre-rollback" "post-rollback" }}
{{- range $name, $weight := dict "a" "1" "b" "-1" }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $event }}-{{ $name }}
  annotations:
    helm.sh/hook: {{ $event }}
    helm.sh/hook-weight: "{{ $weight }}"
spec:
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      containers:
        - {name: main, image: "job:{{ eq $event $.Values.fails | ternary "broken" "1" }}"}
{{- end }}
{{- end }}
