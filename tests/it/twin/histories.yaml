# The fixed histories. history.rs defines the steps, and resources.yaml the resources and their fields.
# Every history is also compared after the events that it does not await.
takeover-from-terraform:
  - commit: {web.debug: {value: all}}
  - install: {creator: terraform-provider-helm_v3}
  - application: {sync: self-heal}
  - commit: {web.debug: null}
older-api-version:
  - commit: {bucket.version: $GROUP/v1beta1}
  - install: argo-cd
  - commit: {bucket.version: $GROUP/v1, bucket.access: public}
  - install: argo-cd
  - application: {sync: self-heal}
  - commit: {bucket.access: null}
job-and-restarts:
  - commit: {migrate: true}
  - application: {sync: self-heal}
  - await: {event: new-agent-pod}
  - webhook: down
  - await: {event: reenrolment}
  - webhook: absent
  - commit: {migrate.image: 'job:2'}
forced-claim:
  - commit: {claim.label: gold}
  - application: {sync: automated, options: [Replace=true, Force=true]}
  - commit: {claim.label: silver}
changed-role:
  - commit: {support: true}
  - application: {sync: self-heal}
  - commit: {support.role: view}
removed-autoscaler:
  - commit: {web.replicas: 2}
  - application: {sync: self-heal}
  - autoscaler: true
  - scale: 3
  - autoscaler: false
  - scale: 0
dropped-field:
  - commit: {bucket.options: Validate=false}
  - application: {sync: self-heal}
  - await: {event: new-agent-pod}
  - commit: {bucket.region: south, bucket.backup: nightly}
  - await: {event: crd-upgrade}
committed-hotfix:
  - commit: {settings: true}
  - install: helm
  - application: {sync: self-heal}
  - hotfix: {by: patch-resource, field: settings.colour, value: red}
  - commit: {settings.colour: red, settings.mode: fast}
  - await: {event: reenrolment, meanwhile: {settings.colour: null}}
  - await: {event: new-leader, meanwhile: {settings.label: gold}}
commands:
  - commit: {settings: true, password: true}
  - application: {sync: manual}
  - argocd: sync
  - commit: {settings.colour: red, password: null}
  - argocd: diff
  - await: {event: new-agent-pod}
  - argocd: sync --prune
  - argocd: wait
  - argocd: rollback
  - await: {event: reenrolment}
  - argocd: delete --yes
terminated-hook:
  - commit: {settings: true, hook.image: 'job:slow'}
  - application: {sync: automated}
  - argocd: terminate-op
  - commit: {hook.image: 'job:1', hook.phase: PostSync, front.wave: '1'}
untracked-resource:
  - commit: {settings: true, password: true}
  - application: {sync: automated}
  - hotfix: {by: replace, field: password.token, value: b25l}
  - commit: {password: null}
server-side-hotfix:
  - commit: {web.image: 'web:1'}
  - application: {sync: self-heal}
  - hotfix: {by: server-side-apply, field: web.debug, value: {value: all}}
