# The data of argocd-notifications-cm. The test replaces MOCK with the URL of its server.
service.slack: '{token: $token, apiURL: "MOCK/slack/"}'
service.webhook.journal: '{url: "MOCK/hook", headers: [{name: Authorization, value: Bearer $token}]}'
subscriptions: |
  - recipients: ["slack:bakers", journal]
    selector: environment=production
    triggers: [on-deployed, on-health-degraded, on-sync-failed]
trigger.on-deployed: |
  - when: app.status.operationState?.phase == 'Succeeded'
    oncePer: app.status.operationState?.syncResult?.revision
    send: [live, entry]
trigger.on-health-degraded: |
  - when: app.status.health.status == 'Degraded'
    send: [unhealthy, entry]
trigger.on-sync-failed: |
  - when: app.status.operationState?.phase == 'Failed'
    send: [stuck, entry]
template.entry: 'webhook: {journal: {method: POST, body: "{{.app.metadata.name}}"}}'
template.live: 'message: "{{.app.metadata.name}} is live"'
template.unhealthy: 'message: "{{.app.metadata.name}} is unhealthy"'
template.stuck: |
  message: "{{.app.metadata.name}} is stuck"
  slack:
    attachments: '[{"fields": [{"title": "Cause", "value": "{{.app.status.operationState.message}}"}]}]'
