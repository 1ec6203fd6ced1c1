# The built-in templates. The first line of a message must be complete on its own, because it is also the subject of a
# mail and the summary of an incident.

app-created:
  message: |-
    Application {{.app.metadata.name}} was created.
    {{- with .app.spec.destination}}
    Cluster: {{.name | default .server}}
    {{- end}}
    {{- with .context.argocdUrl}}
    {{trimSuffix "/" .}}/applications/{{$.app.metadata.namespace}}/{{$.app.metadata.name}}
    {{- end}}

app-deleted:
  message: |-
    Application {{.app.metadata.name}} is being deleted.
    {{- with .app.spec.destination}}
    Cluster: {{.name | default .server}}
    {{- end}}
    {{- with .context.argocdUrl}}
    {{trimSuffix "/" .}}/applications/{{$.app.metadata.namespace}}/{{$.app.metadata.name}}
    {{- end}}

app-sync-running:
  message: |-
    Application {{.app.metadata.name}} is syncing.
    {{- with .app.spec.destination}}
    Cluster: {{.name | default .server}}
    {{- end}}
    {{- with .app.status.operationState.syncResult}}{{with or .revision (join ", " .revisions)}}
    Revision: {{.}}
    {{- end}}{{end}}
    {{- with .context.argocdUrl}}
    {{trimSuffix "/" .}}/applications/{{$.app.metadata.namespace}}/{{$.app.metadata.name}}
    {{- end}}
  github:
    status:
      state: pending
      label: &label '{{with .context.statusPrefix}}{{.}}{{else}}windlass{{end}}/{{if .isNameTaken}}{{.app.metadata.namespace}}/{{end}}{{.app.metadata.name}}'
      targetURL: &link '{{with .context.argocdUrl}}{{trimSuffix "/" .}}/applications/{{$.app.metadata.namespace}}/{{$.app.metadata.name}}{{end}}'

app-sync-succeeded:
  message: |-
    Application {{.app.metadata.name}} was synced.
    {{- with .app.spec.destination}}
    Cluster: {{.name | default .server}}
    {{- end}}
    {{- with .app.status.operationState.syncResult}}{{with or .revision (join ", " .revisions)}}
    Revision: {{.}}
    {{- end}}{{end}}
    {{- with .context.argocdUrl}}
    {{trimSuffix "/" .}}/applications/{{$.app.metadata.namespace}}/{{$.app.metadata.name}}
    {{- end}}
  github:
    status:
      state: success
      label: *label
      targetURL: *link

app-sync-failed:
  message: |-
    Application {{.app.metadata.name}} failed to sync.
    {{- with .app.spec.destination}}
    Cluster: {{.name | default .server}}
    {{- end}}
    {{- with .app.status.operationState.syncResult}}{{with or .revision (join ", " .revisions)}}
    Revision: {{.}}
    {{- end}}{{end}}
    {{- with .app.status.operationState.message}}
    Error: {{.}}
    {{- end}}
    {{- with .context.argocdUrl}}
    {{trimSuffix "/" .}}/applications/{{$.app.metadata.namespace}}/{{$.app.metadata.name}}
    {{- end}}
  github:
    status:
      state: failure
      label: *label
      targetURL: *link

app-sync-status-unknown:
  message: |-
    Application {{.app.metadata.name}} has an unknown sync status.
    {{- with .app.spec.destination}}
    Cluster: {{.name | default .server}}
    {{- end}}
    {{- range .app.status.conditions}}
    {{.type}}: {{.message}}
    {{- end}}
    {{- with .context.argocdUrl}}
    {{trimSuffix "/" .}}/applications/{{$.app.metadata.namespace}}/{{$.app.metadata.name}}
    {{- end}}

app-deployed:
  message: |-
    Application {{.app.metadata.name}} is deployed and healthy.
    {{- with .app.spec.destination}}
    Cluster: {{.name | default .server}}
    {{- end}}
    {{- with .app.status.operationState.syncResult}}{{with or .revision (join ", " .revisions)}}
    Revision: {{.}}
    {{- end}}{{end}}
    {{- with .context.argocdUrl}}
    {{trimSuffix "/" .}}/applications/{{$.app.metadata.namespace}}/{{$.app.metadata.name}}
    {{- end}}
  github:
    status:
      state: success
      label: *label
      targetURL: *link

app-health-degraded:
  message: |-
    Application {{.app.metadata.name}} is degraded.
    {{- with .app.spec.destination}}
    Cluster: {{.name | default .server}}
    {{- end}}
    {{- with .app.status.operationState.syncResult}}{{with or .revision (join ", " .revisions)}}
    Revision: {{.}}
    {{- end}}{{end}}
    {{- with .app.status.health.message}}
    Cause: {{.}}
    {{- end}}
    {{- with .context.argocdUrl}}
    {{trimSuffix "/" .}}/applications/{{$.app.metadata.namespace}}/{{$.app.metadata.name}}
    {{- end}}
  github:
    status:
      state: failure
      label: *label
      targetURL: *link

app-health-recovered:
  message: |-
    Application {{.app.metadata.name}} is healthy again.
    {{- with .app.spec.destination}}
    Cluster: {{.name | default .server}}
    {{- end}}
    {{- with .app.status.operationState.syncResult}}{{with or .revision (join ", " .revisions)}}
    Revision: {{.}}
    {{- end}}{{end}}
    {{- with .context.argocdUrl}}
    {{trimSuffix "/" .}}/applications/{{$.app.metadata.namespace}}/{{$.app.metadata.name}}
    {{- end}}
  github:
    status:
      state: success
      label: *label
      targetURL: *link

approval-needed:
  message: |-
    Rollout {{.event.rollout.name}} is waiting for approval of step {{.event.step}}.
    Applications: {{.event.rollout.applications}}, clusters: {{.event.rollout.clusters}}
    {{- with .event.rollout.revision}}
    Revision: {{.}}
    {{- end}}
    {{- with .event.changes}}
    Changes:
    {{trim .}}
    {{- end}}
    To approve it, run: windlass rollout approve {{.event.rollout.namespace}}/{{.event.rollout.name}}
    {{- with .context.argocdUrl}}
    {{trimSuffix "/" .}}{{$.event.path}}
    {{- end}}

rollout-succeeded:
  message: |-
    Rollout {{.event.rollout.name}} has succeeded.
    Applications: {{.event.rollout.applications}}, clusters: {{.event.rollout.clusters}}
    {{- with .event.rollout.revision}}
    Revision: {{.}}
    {{- end}}
    {{- with .context.argocdUrl}}
    {{trimSuffix "/" .}}{{$.event.path}}
    {{- end}}

decision-needed:
  message: |-
    Rollout {{.event.rollout.name}} has stopped and is waiting for a decision.
    {{- with .event.cause}}
    Cause: {{.}}
    {{- end}}
    To see your options, run: windlass rollout explain {{.event.rollout.namespace}}/{{.event.rollout.name}}
    {{- with .context.argocdUrl}}
    {{trimSuffix "/" .}}{{$.event.path}}
    {{- end}}

rollout-rolled-back:
  message: |-
    Rollout {{.event.rollout.name}} was rolled back.
    Applications: {{.event.rollout.applications}}, clusters: {{.event.rollout.clusters}}
    {{- with .event.rollout.revision}}
    Revision: {{.}}
    {{- end}}
    {{- with .event.cause}}
    Cause: {{.}}
    {{- end}}
    {{- with .context.argocdUrl}}
    {{trimSuffix "/" .}}{{$.event.path}}
    {{- end}}

deletion-awaiting-approval:
  message: |-
    ApplicationSet {{.event.name}} is waiting for approval to delete Applications.
    {{- with .event.reason}}
    Reason: {{.}}
    {{- end}}
    To review and approve the deletions, run: windlass appset approve {{.event.namespace}}/{{.event.name}}
    {{- with .context.argocdUrl}}
    {{trimSuffix "/" .}}{{$.event.path}}
    {{- end}}

cluster-disconnected:
  message: |-
    Cluster {{.event.cluster}} is disconnected.
    It receives no changes until its agent reconnects.
    {{- with .context.argocdUrl}}
    {{trimSuffix "/" .}}{{$.event.path}}
    {{- end}}

cluster-reconnected:
  message: |-
    Resolved: cluster {{.event.cluster}} {{if .event.removed}}was removed{{else if .event.airGapped}}is now air-gapped{{else}}is connected again{{end}}.
    {{- with .context.argocdUrl}}
    {{trimSuffix "/" .}}{{$.event.path}}
    {{- end}}

hub-down:
  message: |-
    Hub {{.event.hub}} is unreachable.
    To check the remaining hubs, run: windlass hub status
    {{- with .context.argocdUrl}}
    {{trimSuffix "/" .}}{{$.event.path}}
    {{- end}}

hub-recovered:
  message: |-
    Resolved: hub {{.event.hub}} {{if .event.removed}}was removed{{else}}is reachable again{{end}}.
    {{- with .context.argocdUrl}}
    {{trimSuffix "/" .}}{{$.event.path}}
    {{- end}}

hub-problem:
  message: |-
    {{with .event.hub}}Hub {{.}} has{{else}}The hubs have{{end}} the problem {{.event.reason}}.
    Details: {{.event.message}}
    {{- with .context.argocdUrl}}
    {{trimSuffix "/" .}}{{$.event.path}}
    {{- end}}

hub-problem-resolved:
  message: |-
    Resolved: {{with .event.hub}}hub {{.}}{{else}}the hub cluster{{end}} {{if .event.removed}}was removed{{else}}no longer has the problem {{.event.reason}}{{end}}.
    {{- with .context.argocdUrl}}
    {{trimSuffix "/" .}}{{$.event.path}}
    {{- end}}

backup-failed:
  message: |-
    A backup of the hub has failed.
    {{- with .event.error}}
    Error: {{.}}
    {{- end}}
    {{- with .context.argocdUrl}}
    {{trimSuffix "/" .}}{{$.event.path}}
    {{- end}}

backup-recovered:
  message: |-
    Resolved: a backup of the hub has succeeded again.
    {{- with .context.argocdUrl}}
    {{trimSuffix "/" .}}{{$.event.path}}
    {{- end}}

freeze-started:
  message: |-
    {{.event.freeze.by}} has started freeze {{.event.id}}{{with .event.freeze.until}}, until {{.}}{{end}}.
    Reason: {{.event.freeze.reason}}
    Applications: {{.event.freeze.applications}}{{with .event.freeze.project}}, project: {{.}}{{end}}{{with .event.freeze.selector}}, selector: {{.}}{{end}}
    {{- with .event.freeze.unconfirmed}}
    Agents that have not confirmed it ({{$.event.freeze.unconfirmedCount}}): {{join ", " .}}
    {{- end}}
    {{- with .context.argocdUrl}}
    {{trimSuffix "/" .}}{{$.event.path}}
    {{- end}}

freeze-ended:
  message: |-
    Freeze {{.event.id}} has ended.
    {{- with .context.argocdUrl}}
    {{trimSuffix "/" .}}{{$.event.path}}
    {{- end}}

digest:
  message: |-
    Windlass has grouped {{.digest.count}} notifications.
    {{- range .digest.groups}}
    {{.trigger}} ({{.count}}): {{join ", " .subjects}}{{if .omitted}} and {{.omitted}} more{{end}}
    {{- end}}
