# Alert rules for Windlass. Each alert has an entry in deploy/docs/how-to/runbooks.md.
#
# Only the Raft leader exports the metrics of the fleet. Their rules aggregate `instance` away, so that an alert stays the
# same when the leader changes. A ServiceMonitor renames an object's `namespace` label to `exported_namespace`.
#
# For a Prometheus without the operator, extract the rule file: sed '1,/^spec:/d' alerts.yaml > windlass.rules.yaml
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: windlass
  labels:
    app.kubernetes.io/part-of: windlass
spec:
  groups:
    - name: windlass-fleet
      rules:
        - alert: WindlassApplicationsDegraded
          expr: sum by (job, project, appset) (windlass_applications{health_status="Degraded"}) > 0
          for: 5m
          labels:
            severity: critical
          annotations:
            summary: '{{ $value }} Applications of project {{ $labels.project }}{{ with $labels.appset }} and ApplicationSet {{ . }}{{ end }} are Degraded.'
            runbook: deploy/docs/how-to/runbooks.md#windlassapplicationsdegraded
        - alert: WindlassApplicationsOutOfSync
          expr: sum by (job, project, appset) (windlass_applications{sync_status="OutOfSync", held=""}) > 0
          for: 30m
          labels:
            severity: warning
          annotations:
            summary: '{{ $value }} Applications of project {{ $labels.project }}{{ with $labels.appset }} and ApplicationSet {{ . }}{{ end }} are OutOfSync.'
            runbook: deploy/docs/how-to/runbooks.md#windlassapplicationsoutofsync
        - alert: WindlassApplicationsUnknown
          expr: sum by (job, project, appset) (windlass_applications{sync_status="Unknown", held=""}) > 0
          for: 15m
          labels:
            severity: warning
          annotations:
            summary: '{{ $value }} Applications of project {{ $labels.project }}{{ with $labels.appset }} and ApplicationSet {{ . }}{{ end }} cannot be compared with Git.'
            runbook: deploy/docs/how-to/runbooks.md#windlassapplicationsunknown
        - alert: WindlassSyncFailed
          expr: sum by (job) (increase(windlass_syncs_total{phase=~"Failed|Error"}[10m])) > 0
          labels:
            severity: warning
          annotations:
            summary: 'A sync has failed in the last 10 minutes.'
            runbook: deploy/docs/how-to/runbooks.md#windlasssyncfailed
        - alert: WindlassClusterDisconnected
          expr: max by (job, name) (argocd_cluster_connection_status{job=~".*windlass-hub"}) == 0
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: 'The agent of cluster {{ $labels.name }} is not connected.'
            runbook: deploy/docs/how-to/runbooks.md#windlassclusterdisconnected
        - alert: WindlassRolloutFailed
          expr: |
            max by (job, namespace, exported_namespace, name, phase) (windlass_rollout_info{phase=~"Degraded|RolledBack"}) > 0
          for: 1m
          labels:
            severity: warning
          annotations:
            summary: 'Rollout {{ or $labels.exported_namespace $labels.namespace }}/{{ $labels.name }} is {{ $labels.phase }}.'
            runbook: deploy/docs/how-to/runbooks.md#windlassrolloutfailed
        - alert: WindlassRolloutAwaitingApproval
          expr: max by (job, namespace, exported_namespace, name) (windlass_rollout_info{waiting_for="Approval"}) > 0
          for: 1h
          labels:
            severity: info
          annotations:
            summary: 'Rollout {{ or $labels.exported_namespace $labels.namespace }}/{{ $labels.name }} is waiting for an approval.'
            runbook: deploy/docs/how-to/runbooks.md#windlassrolloutawaitingapproval
        - alert: WindlassRolloutSlow
          expr: max by (job, namespace, exported_namespace, name) (windlass_rollout_info{phase="Progressing"}) > 0
          for: 12h
          labels:
            severity: warning
          annotations:
            summary: 'Rollout {{ or $labels.exported_namespace $labels.namespace }}/{{ $labels.name }} has been in progress for 12 hours.'
            runbook: deploy/docs/how-to/runbooks.md#windlassrolloutslow
        - alert: WindlassDeletionsAwaitingApproval
          expr: max by (job, namespace, exported_namespace, name) (windlass_appset_deletions_pending_approval) > 0
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: 'ApplicationSet {{ or $labels.exported_namespace $labels.namespace }}/{{ $labels.name }} needs an approval to delete Applications.'
            runbook: deploy/docs/how-to/runbooks.md#windlassdeletionsawaitingapproval
        - alert: WindlassRollbackStuck
          expr: max by (job, namespace, exported_namespace, name) (windlass_rollout_stuck_rollbacks) > 0
          for: 1m
          labels:
            severity: critical
          annotations:
            summary: 'The rollback of Rollout {{ or $labels.exported_namespace $labels.namespace }}/{{ $labels.name }} is stuck.'
            runbook: deploy/docs/how-to/runbooks.md#windlassrollbackstuck
        - alert: WindlassRolloutAwaitingDecision
          expr: max by (job, namespace, exported_namespace, name) (windlass_rollout_info{waiting_for="Decision", phase!="Degraded"}) > 0
          for: 15m
          labels:
            severity: warning
          annotations:
            summary: 'Rollout {{ or $labels.exported_namespace $labels.namespace }}/{{ $labels.name }} is waiting for a decision.'
            runbook: deploy/docs/how-to/runbooks.md#windlassrolloutawaitingdecision
        - alert: WindlassApplicationsHeld
          expr: max by (job) (windlass_applications_held) > 0
          for: 15m
          labels:
            severity: warning
          annotations:
            summary: '{{ $value }} Applications wait for a review after a recovery.'
            runbook: deploy/docs/how-to/runbooks.md#windlassapplicationsheld
        # The types that are left out have alerts of their own, are requested by a user, or end by themselves.
        - alert: WindlassApplicationCondition
          expr: |
            max by (job, project, type) (
              windlass_application_conditions{type!~"AgentPending|ComparisonError|DeletionError|DeletionNotSent|DeletionPending|ExcludedResourceWarning|Frozen|Held|InvalidSpecError|ObserveMode|OrphanedResourceWarning|Quarantined|ReconcileSkipped|RolloutPending|StatusOutdated|SyncError|SyncPending|Throttled"}
            ) > 0
          for: 1h
          labels:
            severity: warning
          annotations:
            summary: '{{ $value }} Applications of project {{ $labels.project }} have the condition {{ $labels.type }}.'
            runbook: deploy/docs/how-to/runbooks.md#windlassapplicationcondition
        - alert: WindlassClusterProblem
          expr: max by (job, name, reason) (windlass_cluster_problem{reason!="localHold"}) > 0
          for: 15m
          labels:
            severity: warning
          annotations:
            summary: 'The agent of cluster {{ $labels.name }} reports {{ $labels.reason }}.'
            runbook: deploy/docs/how-to/runbooks.md#windlassclusterproblem
        - alert: WindlassDeletionSlow
          expr: max by (job, namespace, exported_namespace, name) (windlass_application_deleting) > 0
          for: 12h
          labels:
            severity: warning
          annotations:
            summary: 'Application {{ or $labels.exported_namespace $labels.namespace }}/{{ $labels.name }} has been Terminating for 12 hours.'
            runbook: deploy/docs/how-to/runbooks.md#windlassdeletionslow
        - alert: WindlassFreezeUnconfirmed
          expr: max by (job, id) (windlass_freeze_unconfirmed_agents) > 0
          for: 15m
          labels:
            severity: warning
          annotations:
            summary: '{{ $value }} agents have not confirmed freeze {{ $labels.id }}.'
            runbook: deploy/docs/how-to/runbooks.md#windlassfreezeunconfirmed
        - alert: WindlassClustersAwaitingApproval
          expr: max by (job) (windlass_clusters_pending_approval) > 0
          for: 1h
          labels:
            severity: info
          annotations:
            summary: '{{ $value }} agents are waiting for an approval to join.'
            runbook: deploy/docs/how-to/runbooks.md#windlassclustersawaitingapproval
        - alert: WindlassApplicationSetError
          expr: |
            max by (job, namespace, exported_namespace, name) (
              argocd_appset_info{job=~".*windlass-hub", resource_update_status=~".*Error.*|NotPermitted"}
            )
            unless max by (job, namespace, exported_namespace, name) (windlass_appset_deletions_pending_approval) > 0
          for: 15m
          labels:
            severity: warning
          annotations:
            summary: 'ApplicationSet {{ or $labels.exported_namespace $labels.namespace }}/{{ $labels.name }} cannot generate its Applications.'
            runbook: deploy/docs/how-to/runbooks.md#windlassapplicationseterror
        - alert: WindlassRolloutOrderWarning
          expr: max by (job, namespace, exported_namespace, name) (windlass_appset_order_warning) > 0
          for: 1h
          labels:
            severity: warning
          annotations:
            summary: 'ApplicationSet {{ or $labels.exported_namespace $labels.namespace }}/{{ $labels.name }} does not wait for an earlier step of its policy.'
            runbook: deploy/docs/how-to/runbooks.md#windlassrolloutorderwarning
        - alert: WindlassGitFetchFailing
          expr: sum by (job, repo) (increase(argocd_git_fetch_fail_total{job=~".*windlass-hub"}[15m])) > 0
          for: 20m
          labels:
            severity: warning
          annotations:
            summary: 'The hub cannot fetch {{ $labels.repo }}.'
            runbook: deploy/docs/how-to/runbooks.md#windlassgitfetchfailing
        - alert: WindlassNotificationsFailing
          expr: |
            sum by (job) (increase(argocd_notifications_deliveries_total{job=~".*windlass-hub", succeeded="false"}[15m])) > 2
            or sum by (job) (increase(windlass_notifications_abandoned_total[15m])) > 0
          labels:
            severity: warning
          annotations:
            summary: 'Notifications have failed repeatedly in the last 15 minutes.'
            runbook: deploy/docs/how-to/runbooks.md#windlassnotificationsfailing
    - name: windlass-hubs
      rules:
        - alert: WindlassHubDown
          expr: up{job=~".*windlass-hub"} == 0
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: 'Prometheus cannot scrape the hub {{ $labels.instance }}.'
            runbook: deploy/docs/how-to/runbooks.md#windlasshubdown
        - alert: WindlassHubMetricsAbsent
          expr: absent(windlass_hub_info)
          for: 5m
          labels:
            severity: critical
          annotations:
            summary: 'No hub reports metrics, so the other hub and fleet alerts cannot fire.'
            runbook: deploy/docs/how-to/runbooks.md#windlasshubmetricsabsent
        - alert: WindlassHubNoLeader
          expr: windlass_raft_has_leader == 0
          for: 1m
          labels:
            severity: critical
          annotations:
            summary: 'The hub {{ $labels.instance }} has no leader with a majority.'
            runbook: deploy/docs/how-to/runbooks.md#windlasshubnoleader
        - alert: WindlassHubUnreachable
          expr: max by (job, node, name) (windlass_raft_peer_up) == 0
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: 'The leader cannot reach hub {{ $labels.node }}.'
            runbook: deploy/docs/how-to/runbooks.md#windlasshubunreachable
        - alert: WindlassHubLagging
          expr: max by (job, node, name) (windlass_raft_peer_lag_entries and windlass_raft_peer_up == 1) > 1000
          for: 15m
          labels:
            severity: warning
          annotations:
            summary: 'Hub {{ $labels.node }} is {{ $value }} log entries behind the leader.'
            runbook: deploy/docs/how-to/runbooks.md#windlasshublagging
        # The reasons that are left out have alerts of their own.
        - alert: WindlassHubProblem
          expr: |
            max by (job, node, reason) (
              windlass_hub_problem{reason!~"MajorityLost|Unreachable|OperatorKeyFile|TlsCertificate|CertificateExpiring"}
            ) == 1
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: 'Hub {{ $labels.node }} has the problem {{ $labels.reason }}.'
            runbook: deploy/docs/how-to/runbooks.md#windlasshubproblem
        - alert: WindlassFrequentElections
          expr: max by (job) (changes(windlass_raft_term[15m])) > 5
          labels:
            severity: warning
          annotations:
            summary: 'The hubs have held at least {{ $value }} elections in 15 minutes.'
            runbook: deploy/docs/how-to/runbooks.md#windlassfrequentelections
        - alert: WindlassHubVersionsDiffer
          expr: count by (job) (count by (job, version) (windlass_hub_info)) > 1
          for: 2h
          labels:
            severity: info
          annotations:
            summary: 'The hubs run {{ $value }} different versions.'
            runbook: deploy/docs/how-to/runbooks.md#windlasshubversionsdiffer
        - alert: WindlassOperatorKeyFileUnusable
          expr: windlass_operator_key_file_ok == 0
          for: 5m
          labels:
            severity: critical
          annotations:
            summary: 'The operator key file of the hub {{ $labels.instance }} lacks a required key.'
            runbook: deploy/docs/how-to/runbooks.md#windlassoperatorkeyfileunusable
        - alert: WindlassBackupsDisabled
          expr: max by (job) (windlass_backup_enabled) == 0
          for: 1h
          labels:
            severity: info
          annotations:
            summary: 'The leader has no backup schedule.'
            runbook: deploy/docs/how-to/runbooks.md#windlassbackupsdisabled
        - alert: WindlassBackupFailing
          expr: max by (job) (windlass_backup_consecutive_failures) > 0
          for: 30m
          labels:
            severity: warning
          annotations:
            summary: 'The scheduled backup has failed {{ $value }} times in a row.'
            runbook: deploy/docs/how-to/runbooks.md#windlassbackupfailing
        - alert: WindlassBackupOverdue
          expr: time() - max by (job) (windlass_backup_next_timestamp_seconds > 0 and windlass_backup_enabled == 1) > 6 * 3600
          for: 5m
          labels:
            severity: critical
          annotations:
            summary: 'The scheduled backup is {{ $value | humanizeDuration }} overdue.'
            runbook: deploy/docs/how-to/runbooks.md#windlassbackupoverdue
        - alert: WindlassCertificateExpiring
          expr: windlass_certificate_expiry_timestamp_seconds{certificate!~"agent|api"} - time() < 30 * 86400
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: 'The {{ $labels.certificate }} certificate of {{ $labels.instance }} expires within 30 days.'
            runbook: deploy/docs/how-to/runbooks.md#windlasscertificateexpiring
        - alert: WindlassApiCertificateNotRenewed
          expr: |
            windlass_tls_certificate_files_ok == 0
            or ignoring (certificate) windlass_certificate_expiry_timestamp_seconds{certificate="api"} - time() < 7 * 86400
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: 'The API certificate of {{ $labels.instance }} cannot be reloaded, or expires within 7 days.'
            runbook: deploy/docs/how-to/runbooks.md#windlassapicertificatenotrenewed
        - alert: WindlassLimitNearlyReached
          expr: windlass_limit_used{limit!~"renderers|api_requests|event_queue|hubs"} / windlass_limit > 0.8
          for: 15m
          labels:
            severity: warning
          annotations:
            summary: '{{ $labels.instance }} uses {{ $value | humanizePercentage }} of the limit {{ $labels.limit }}.'
            runbook: deploy/docs/how-to/runbooks.md#windlasslimitnearlyreached
    - name: windlass-agents
      rules:
        - alert: WindlassAgentDown
          expr: up{job="windlass-agent"} == 0
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: 'Prometheus cannot scrape the agent {{ $labels.instance }}.'
            runbook: deploy/docs/how-to/runbooks.md#windlassagentdown
        - alert: WindlassAgentDisconnected
          expr: windlass_agent_connected == 0 and windlass_agent_active == 1
          for: 15m
          labels:
            severity: warning
          annotations:
            summary: 'The agent {{ $labels.instance }} cannot reach a hub.'
            runbook: deploy/docs/how-to/runbooks.md#windlassagentdisconnected
        - alert: WindlassAgentCannotReachCluster
          expr: windlass_agent_cluster_reachable == 0
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: 'The agent {{ $labels.instance }} cannot read its cluster.'
            runbook: deploy/docs/how-to/runbooks.md#windlassagentcannotreachcluster
