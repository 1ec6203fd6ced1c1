# Input for `promtool test rules`. In each case the metrics are healthy for 10 minutes, and then show one fault. No alert may
# fire before the `for` period has passed. After it, only the alert for that fault may fire.
rule_files: [rules.yaml]
evaluation_interval: 1m
tests:
  - name: WindlassApplicationsDegraded
    interval: 1m
    input_series:
      - {series: 'windlass_hub_info{version="1"}', values: 1x15}
      - {series: 'windlass_applications{project="shop",health_status="Degraded"}', values: 0x9 2x6}
    promql_expr_test:
      - {expr: &firing 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 14m, exp_samples: []}
      - {expr: *firing, eval_time: 15m, exp_samples: [{labels: '{alertname="WindlassApplicationsDegraded"}', value: 1}]}
  - name: WindlassApplicationsOutOfSync
    interval: 1m
    input_series:
      - {series: 'windlass_hub_info{version="1"}', values: 1x40}
      - {series: 'windlass_applications{project="shop",sync_status="OutOfSync"}', values: 0x9 2x31}
      - {series: 'windlass_applications{project="shop",sync_status="OutOfSync",held="rollout"}', values: 5x40}
    promql_expr_test:
      - {expr: *firing, eval_time: 39m, exp_samples: []}
      - {expr: *firing, eval_time: 40m, exp_samples: [{labels: '{alertname="WindlassApplicationsOutOfSync"}', value: 1}]}
  - name: WindlassApplicationsUnknown
    interval: 1m
    input_series:
      - {series: 'windlass_hub_info{version="1"}', values: 1x25}
      - {series: 'windlass_applications{project="shop",sync_status="Unknown"}', values: 0x9 2x16}
      - {series: 'windlass_applications{project="shop",sync_status="Unknown",held="disconnected"}', values: 5x25}
    promql_expr_test:
      - {expr: *firing, eval_time: 24m, exp_samples: []}
      - {expr: *firing, eval_time: 25m, exp_samples: [{labels: '{alertname="WindlassApplicationsUnknown"}', value: 1}]}
  - name: WindlassSyncFailed
    interval: 1m
    input_series:
      - {series: 'windlass_hub_info{version="1"}', values: 1x10}
      - {series: 'windlass_syncs_total{phase="Failed"}', values: 0x9 1x1}
      - {series: 'windlass_syncs_total{phase="Succeeded"}', values: 0+1x9 100+1x1}
    promql_expr_test:
      - {expr: *firing, eval_time: 9m, exp_samples: []}
      - {expr: *firing, eval_time: 10m, exp_samples: [{labels: '{alertname="WindlassSyncFailed"}', value: 1}]}
  - name: WindlassClusterDisconnected
    interval: 1m
    input_series:
      - {series: 'windlass_hub_info{version="1"}', values: 1x20}
      - {series: 'argocd_cluster_connection_status{job="argocd-windlass-hub",name="edge"}', values: 1x9 0x11}
      - {series: 'argocd_cluster_connection_status{job="argocd-metrics",name="other"}', values: 0x20}
    promql_expr_test:
      - {expr: *firing, eval_time: 19m, exp_samples: []}
      - {expr: *firing, eval_time: 20m, exp_samples: [{labels: '{alertname="WindlassClusterDisconnected"}', value: 1}]}
  - name: WindlassRolloutFailed
    interval: 1m
    input_series:
      - {series: 'windlass_hub_info{version="1"}', values: 1x11}
      - {series: 'windlass_rollout_info{name="shop-2",phase="RolledBack"}', values: _x10 1x2}
      - {series: 'windlass_rollout_info{name="cart-1",phase="Succeeded"}', values: 1x11}
    promql_expr_test:
      - {expr: *firing, eval_time: 10m, exp_samples: []}
      - {expr: *firing, eval_time: 11m, exp_samples: [{labels: '{alertname="WindlassRolloutFailed"}', value: 1}]}
  - name: WindlassRolloutAwaitingApproval
    interval: 1m
    input_series:
      - {series: 'windlass_hub_info{version="1"}', values: 1x70}
      - {series: 'windlass_rollout_info{name="shop-2",phase="Paused",waiting_for="Approval"}', values: _x10 1x61}
      - {series: 'windlass_rollout_info{name="cart-1",phase="Paused",waiting_for="Window"}', values: 1x70}
    promql_expr_test:
      - {expr: *firing, eval_time: 69m, exp_samples: []}
      - {expr: *firing, eval_time: 70m, exp_samples: [{labels: '{alertname="WindlassRolloutAwaitingApproval"}', value: 1}]}
  - name: WindlassRolloutSlow
    interval: 1m
    input_series:
      - {series: 'windlass_hub_info{version="1"}', values: 1x730}
      - {series: 'windlass_rollout_info{name="shop-2",phase="Progressing",waiting_for="Soak"}', values: _x10 1x721}
    promql_expr_test:
      - {expr: *firing, eval_time: 729m, exp_samples: []}
      - {expr: *firing, eval_time: 730m, exp_samples: [{labels: '{alertname="WindlassRolloutSlow"}', value: 1}]}
  - name: WindlassDeletionsAwaitingApproval
    interval: 1m
    input_series:
      - {series: 'windlass_hub_info{version="1"}', values: 1x15}
      - {series: 'windlass_appset_deletions_pending_approval{name="shop"}', values: 0x9 1x6}
      - {series: 'argocd_appset_info{job="argocd-windlass-hub",name="shop",resource_update_status="ApplicationGenerationError"}', values: _x10 1x6}
    promql_expr_test:
      - {expr: *firing, eval_time: 14m, exp_samples: []}
      - {expr: *firing, eval_time: 15m, exp_samples: [{labels: '{alertname="WindlassDeletionsAwaitingApproval"}', value: 1}]}
  - name: WindlassRollbackStuck
    interval: 1m
    input_series:
      - {series: 'windlass_hub_info{version="1"}', values: 1x11}
      - {series: 'windlass_rollout_stuck_rollbacks{name="shop-2"}', values: _x10 1x2}
    promql_expr_test:
      - {expr: *firing, eval_time: 10m, exp_samples: []}
      - {expr: *firing, eval_time: 11m, exp_samples: [{labels: '{alertname="WindlassRollbackStuck"}', value: 1}]}
  - name: WindlassRolloutAwaitingDecision
    interval: 1m
    input_series:
      - {series: 'windlass_hub_info{version="1"}', values: 1x25}
      - {series: 'windlass_rollout_info{name="shop-2",phase="Paused",waiting_for="Decision"}', values: _x10 1x16}
    promql_expr_test:
      - {expr: *firing, eval_time: 24m, exp_samples: []}
      - {expr: *firing, eval_time: 25m, exp_samples: [{labels: '{alertname="WindlassRolloutAwaitingDecision"}', value: 1}]}
  - name: WindlassApplicationsHeld
    interval: 1m
    input_series:
      - {series: 'windlass_hub_info{version="1"}', values: 1x25}
      - {series: 'windlass_applications_held', values: _x10 1x16}
    promql_expr_test:
      - {expr: *firing, eval_time: 24m, exp_samples: []}
      - {expr: *firing, eval_time: 25m, exp_samples: [{labels: '{alertname="WindlassApplicationsHeld"}', value: 1}]}
  - name: WindlassApplicationCondition
    interval: 1m
    input_series:
      - {series: 'windlass_hub_info{version="1"}', values: 1x70}
      - {series: 'windlass_application_conditions{project="shop", type="Frozen"}', values: 1x70}
      - {series: 'windlass_application_conditions{project="shop", type="RollbackIncomplete"}', values: _x10 1x61}
      - {series: 'windlass_application_conditions{project="shop", type="SharedResourceWarning"}', values: _x10 1x61}
    promql_expr_test:
      - {expr: *firing, eval_time: 69m, exp_samples: []}
      - {expr: *firing, eval_time: 70m, exp_samples: [{labels: '{alertname="WindlassApplicationCondition"}', value: 2}]}
  - name: WindlassClusterProblem
    interval: 1m
    input_series:
      - {series: 'windlass_hub_info{version="1"}', values: 1x25}
      - {series: 'windlass_cluster_problem{name="oslo", reason="localHold"}', values: 1x25}
      - {series: 'windlass_cluster_problem{name="oslo", reason="diskError"}', values: _x10 1x16}
    promql_expr_test:
      - {expr: *firing, eval_time: 24m, exp_samples: []}
      - {expr: *firing, eval_time: 25m, exp_samples: [{labels: '{alertname="WindlassClusterProblem"}', value: 1}]}
  - name: WindlassDeletionSlow
    interval: 1m
    input_series:
      - {series: 'windlass_hub_info{version="1"}', values: 1x730}
      - {series: 'windlass_application_deleting{name="shop"}', values: _x10 1x721}
    promql_expr_test:
      - {expr: *firing, eval_time: 729m, exp_samples: []}
      - {expr: *firing, eval_time: 730m, exp_samples: [{labels: '{alertname="WindlassDeletionSlow"}', value: 1}]}
  - name: WindlassFreezeUnconfirmed
    interval: 1m
    input_series:
      - {series: 'windlass_hub_info{version="1"}', values: 1x25}
      - {series: 'windlass_freeze_unconfirmed_agents{id="f1"}', values: _x10 1x16}
    promql_expr_test:
      - {expr: *firing, eval_time: 24m, exp_samples: []}
      - {expr: *firing, eval_time: 25m, exp_samples: [{labels: '{alertname="WindlassFreezeUnconfirmed"}', value: 1}]}
  - name: WindlassClustersAwaitingApproval
    interval: 1m
    input_series:
      - {series: 'windlass_hub_info{version="1"}', values: 1x70}
      - {series: 'windlass_clusters_pending_approval', values: _x10 1x61}
    promql_expr_test:
      - {expr: *firing, eval_time: 69m, exp_samples: []}
      - {expr: *firing, eval_time: 70m, exp_samples: [{labels: '{alertname="WindlassClustersAwaitingApproval"}', value: 1}]}
  - name: WindlassApplicationSetError
    interval: 1m
    input_series:
      - {series: 'windlass_hub_info{version="1"}', values: 1x25}
      - {series: 'argocd_appset_info{job="argocd-windlass-hub",name="shop",resource_update_status="RenderTemplateParamsError"}', values: _x10 1x16}
      - {series: 'argocd_appset_info{job="argocd-windlass-hub",name="cart",resource_update_status="ApplicationSetUpToDate"}', values: 1x25}
    promql_expr_test:
      - {expr: *firing, eval_time: 24m, exp_samples: []}
      - {expr: *firing, eval_time: 25m, exp_samples: [{labels: '{alertname="WindlassApplicationSetError"}', value: 1}]}
  - name: WindlassRolloutOrderWarning
    interval: 1m
    input_series:
      - {series: 'windlass_hub_info{version="1"}', values: 1x70}
      - {series: 'windlass_appset_order_warning{name="live"}', values: _x10 1x61}
    promql_expr_test:
      - {expr: *firing, eval_time: 69m, exp_samples: []}
      - {expr: *firing, eval_time: 70m, exp_samples: [{labels: '{alertname="WindlassRolloutOrderWarning"}', value: 1}]}
  - name: WindlassGitFetchFailing
    interval: 1m
    input_series:
      - {series: 'windlass_hub_info{version="1"}', values: 1x30}
      - {series: 'argocd_git_fetch_fail_total{job="argocd-windlass-hub",repo="https://git.example.com/shop"}', values: 0x9 1+1x21}
    promql_expr_test:
      - {expr: *firing, eval_time: 29m, exp_samples: []}
      - {expr: *firing, eval_time: 30m, exp_samples: [{labels: '{alertname="WindlassGitFetchFailing"}', value: 1}]}
  - name: WindlassNotificationsFailing
    interval: 1m
    input_series:
      - {series: 'windlass_hub_info{version="1"}', values: 1x10}
      - {series: 'argocd_notifications_deliveries_total{job="argocd-windlass-hub",succeeded="false"}', values: 0x9 3x1}
      - {series: 'argocd_notifications_deliveries_total{job="argocd-windlass-hub",succeeded="true"}', values: 0+1x9 100+1x1}
    promql_expr_test:
      - {expr: *firing, eval_time: 9m, exp_samples: []}
      - {expr: *firing, eval_time: 10m, exp_samples: [{labels: '{alertname="WindlassNotificationsFailing"}', value: 1}]}
  - name: WindlassHubDown
    interval: 1m
    input_series:
      - {series: 'windlass_hub_info{version="1"}', values: 1x15}
      - {series: 'up{job="argocd-windlass-hub"}', values: 1x9 0x6}
      - {series: 'up{job="other"}', values: 0x15}
    promql_expr_test:
      - {expr: *firing, eval_time: 14m, exp_samples: []}
      - {expr: *firing, eval_time: 15m, exp_samples: [{labels: '{alertname="WindlassHubDown"}', value: 1}]}
  - name: WindlassHubMetricsAbsent
    interval: 1m
    input_series:
      - {series: 'windlass_hub_info{version="1"}', values: 1x9 stale}
    promql_expr_test:
      - {expr: *firing, eval_time: 14m, exp_samples: []}
      - {expr: *firing, eval_time: 15m, exp_samples: [{labels: '{alertname="WindlassHubMetricsAbsent"}', value: 1}]}
  - name: WindlassHubNoLeader
    interval: 1m
    input_series:
      - {series: 'windlass_hub_info{version="1"}', values: 1x11}
      - {series: 'windlass_raft_has_leader', values: 1x9 0x2}
    promql_expr_test:
      - {expr: *firing, eval_time: 10m, exp_samples: []}
      - {expr: *firing, eval_time: 11m, exp_samples: [{labels: '{alertname="WindlassHubNoLeader"}', value: 1}]}
  - name: WindlassHubUnreachable
    interval: 1m
    input_series:
      - {series: 'windlass_hub_info{version="1"}', values: 1x15}
      - {series: 'windlass_raft_peer_up{node="2"}', values: 1x9 0x6}
      - {series: 'windlass_raft_peer_lag_entries{node="2"}', values: 0x9 5000x6}
    promql_expr_test:
      - {expr: *firing, eval_time: 14m, exp_samples: []}
      - {expr: *firing, eval_time: 15m, exp_samples: [{labels: '{alertname="WindlassHubUnreachable"}', value: 1}]}
  - name: WindlassHubLagging
    interval: 1m
    input_series:
      - {series: 'windlass_hub_info{version="1"}', values: 1x25}
      - {series: 'windlass_raft_peer_up{node="2"}', values: 1x25}
      - {series: 'windlass_raft_peer_lag_entries{node="2"}', values: 1000x9 1001x16}
    promql_expr_test:
      - {expr: *firing, eval_time: 24m, exp_samples: []}
      - {expr: *firing, eval_time: 25m, exp_samples: [{labels: '{alertname="WindlassHubLagging"}', value: 1}]}
  - name: WindlassHubProblem
    interval: 1m
    input_series:
      - {series: 'windlass_hub_info{version="1"}', values: 1x15}
      - {series: 'windlass_hub_problem{instance="a",node="1",reason="DiskSpace"}', values: 0x9 1x6}
      - {series: 'windlass_hub_problem{instance="b",node="1",reason="DiskSpace"}', values: 0x9 1x6}
      - {series: 'windlass_hub_problem{instance="a",node="2",reason="Unreachable"}', values: 1x15}
    promql_expr_test:
      - {expr: *firing, eval_time: 14m, exp_samples: []}
      - {expr: *firing, eval_time: 15m, exp_samples: [{labels: '{alertname="WindlassHubProblem"}', value: 1}]}
  - name: WindlassFrequentElections
    interval: 1m
    input_series:
      - {series: 'windlass_hub_info{version="1"}', values: 1x10}
      - {series: 'windlass_raft_term', values: 1 1 1 1 1 2 3 4 5 6 7x1}
    promql_expr_test:
      - {expr: *firing, eval_time: 9m, exp_samples: []}
      - {expr: *firing, eval_time: 10m, exp_samples: [{labels: '{alertname="WindlassFrequentElections"}', value: 1}]}
  - name: WindlassHubVersionsDiffer
    interval: 1m
    input_series:
      - {series: 'windlass_hub_info{version="1"}', values: 1x130}
      - {series: 'windlass_hub_info{version="2"}', values: _x10 1x121}
    promql_expr_test:
      - {expr: *firing, eval_time: 129m, exp_samples: []}
      - {expr: *firing, eval_time: 130m, exp_samples: [{labels: '{alertname="WindlassHubVersionsDiffer"}', value: 1}]}
  - name: WindlassOperatorKeyFileUnusable
    interval: 1m
    input_series:
      - {series: 'windlass_hub_info{version="1"}', values: 1x15}
      - {series: 'windlass_operator_key_file_ok', values: 1x9 0x6}
    promql_expr_test:
      - {expr: *firing, eval_time: 14m, exp_samples: []}
      - {expr: *firing, eval_time: 15m, exp_samples: [{labels: '{alertname="WindlassOperatorKeyFileUnusable"}', value: 1}]}
  - name: WindlassBackupsDisabled
    interval: 1m
    input_series:
      - {series: 'windlass_hub_info{version="1"}', values: 1x70}
      - {series: 'windlass_backup_enabled', values: 1x9 0x61}
      - {series: 'windlass_backup_next_timestamp_seconds', values: 0x70}
    promql_expr_test:
      - {expr: *firing, eval_time: 69m, exp_samples: []}
      - {expr: *firing, eval_time: 70m, exp_samples: [{labels: '{alertname="WindlassBackupsDisabled"}', value: 1}]}
  - name: WindlassBackupFailing
    interval: 1m
    input_series:
      - {series: 'windlass_hub_info{version="1"}', values: 1x40}
      - {series: 'windlass_backup_consecutive_failures', values: 0x9 1+1x31}
    promql_expr_test:
      - {expr: *firing, eval_time: 39m, exp_samples: []}
      - {expr: *firing, eval_time: 40m, exp_samples: [{labels: '{alertname="WindlassBackupFailing"}', value: 1}]}
  - name: WindlassBackupOverdue
    interval: 1m
    input_series:
      - {series: 'windlass_hub_info{version="1"}', values: 1x375}
      - {series: 'windlass_backup_enabled', values: 1x375}
      - {series: 'windlass_backup_next_timestamp_seconds', values: 570x375}
    promql_expr_test:
      - {expr: *firing, eval_time: 374m, exp_samples: []}
      - {expr: *firing, eval_time: 375m, exp_samples: [{labels: '{alertname="WindlassBackupOverdue"}', value: 1}]}
  - name: WindlassCertificateExpiring
    interval: 1m
    input_series:
      - {series: 'windlass_hub_info{version="1"}', values: 1x15}
      - {series: 'windlass_certificate_expiry_timestamp_seconds{certificate="root"}', values: 2678400x9 2505600x6}
      - {series: 'windlass_certificate_expiry_timestamp_seconds{certificate="agent"}', values: 86400x15}
    promql_expr_test:
      - {expr: *firing, eval_time: 14m, exp_samples: []}
      - {expr: *firing, eval_time: 15m, exp_samples: [{labels: '{alertname="WindlassCertificateExpiring"}', value: 1}]}
  - name: WindlassApiCertificateNotRenewed
    interval: 1m
    input_series:
      - {series: 'windlass_hub_info{version="1"}', values: 1x21}
      - {series: 'windlass_tls_certificate_files_ok', values: 1x9 0x5 1x5}
      - {series: 'windlass_certificate_expiry_timestamp_seconds{certificate="api"}', values: 864000x15 518400x5}
    promql_expr_test:
      - {expr: *firing, eval_time: 14m, exp_samples: []}
      - {expr: *firing, eval_time: 15m, exp_samples: [{labels: '{alertname="WindlassApiCertificateNotRenewed"}', value: 1}]}
      - {expr: *firing, eval_time: 20m, exp_samples: []}
      - {expr: *firing, eval_time: 21m, exp_samples: [{labels: '{alertname="WindlassApiCertificateNotRenewed"}', value: 1}]}
  - name: WindlassLimitNearlyReached
    interval: 1m
    input_series:
      - {series: 'windlass_hub_info{version="1"}', values: 1x25}
      - {series: 'windlass_limit_used{limit="watches"}', values: 80x9 81x16}
      - {series: 'windlass_limit{limit="watches"}', values: 100x25}
      - {series: 'windlass_limit_used{limit="renderers"}', values: 2x25}
      - {series: 'windlass_limit{limit="renderers"}', values: 2x25}
    promql_expr_test:
      - {expr: *firing, eval_time: 24m, exp_samples: []}
      - {expr: *firing, eval_time: 25m, exp_samples: [{labels: '{alertname="WindlassLimitNearlyReached"}', value: 1}]}
  - name: WindlassAgentDown
    interval: 1m
    input_series:
      - {series: 'windlass_hub_info{version="1"}', values: 1x20}
      - {series: 'up{job="windlass-agent"}', values: 1x9 0x11}
    promql_expr_test:
      - {expr: *firing, eval_time: 19m, exp_samples: []}
      - {expr: *firing, eval_time: 20m, exp_samples: [{labels: '{alertname="WindlassAgentDown"}', value: 1}]}
  - name: WindlassAgentDisconnected
    interval: 1m
    input_series:
      - {series: 'windlass_hub_info{version="1"}', values: 1x25}
      - {series: 'windlass_agent_connected{pod="a"}', values: 1x9 0x16}
      - {series: 'windlass_agent_active{pod="a"}', values: 1x25}
      - {series: 'windlass_agent_connected{pod="b"}', values: 0x25}
      - {series: 'windlass_agent_active{pod="b"}', values: 0x25}
    promql_expr_test:
      - {expr: *firing, eval_time: 24m, exp_samples: []}
      - {expr: *firing, eval_time: 25m, exp_samples: [{labels: '{alertname="WindlassAgentDisconnected"}', value: 1}]}
  - name: WindlassAgentCannotReachCluster
    interval: 1m
    input_series:
      - {series: 'windlass_hub_info{version="1"}', values: 1x15}
      - {series: 'windlass_agent_cluster_reachable', values: 1x9 0x6}
    promql_expr_test:
      - {expr: *firing, eval_time: 14m, exp_samples: []}
      - {expr: *firing, eval_time: 15m, exp_samples: [{labels: '{alertname="WindlassAgentCannotReachCluster"}', value: 1}]}
