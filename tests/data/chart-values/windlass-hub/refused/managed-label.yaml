# error: podLabels sets the label app.kubernetes.io/name
podLabels: {app.kubernetes.io/name: other}
