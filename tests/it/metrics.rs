//! Tests the metrics of real hub and agent processes by scraping them directly.

mod scrape;

use std::fs;

use anyhow::{Context as _, Result, ensure};
use reqwest::Method;
use serde_json::{Value, json};
use windlass_chaos::cluster::{fleet::Delivery, group::Group};
use windlass_tests::{Process, WAIT_DEADLINE, free_port, scenario, wait_until};
use windlass_transport::clock::system_time;

use self::scrape::{Client, Scrape};
use crate::{
    backup::run,
    fleet::{agent_program, group},
};

const ARGO: &str = "/apis/argoproj.io/v1alpha1/namespaces/argocd";
const WINDLASS: &str = "/apis/windlass.io/v1alpha1";
const FAILED: &str = "argocd_app_sync_total name=broken phase=Failed dry_run=false";

/// Hubs that export metrics, with one Git repository.
struct Hubs {
    group: Group,
    ports: Vec<u16>,
    delivery: Delivery,
}

impl Hubs {
    /// Starts hubs without metrics, and restarts them with a listener and the sections in `settings`.
    async fn start(size: usize, settings: impl Fn(&Group) -> String) -> Result<Self> {
        let (mut group, mut ports) = (group(size).await?, Vec::new());
        for hub in 0..size {
            ensure!(!group.log(hub)?.contains("serving metrics"), "metrics must be off by default");
            let (port, file) = (free_port()?, group.config(hub)?);
            let keys = format!("listen_metrics = '127.0.0.1:{port}'\nagent_silence_seconds = 5");
            fs::write(file, format!("{keys}\n{}\n{}", fs::read_to_string(file)?, settings(&group)))?;
            group.restart(hub)?;
            ports.push(port);
        }
        group.all_ready().await?;
        Ok(Self { delivery: Delivery::new(&group, "blue")?, group, ports })
    }

    async fn create(&self, path: &str, object: Value) -> Result<Value> {
        self.group.request_until_accepted(Method::POST, path, Some(&object)).await
    }

    /// Registers a cluster, and starts an agent with a simulated cluster. Returns the agent and its metrics port.
    async fn join(&self, name: &str) -> Result<(Process, u16)> {
        let (join, port) = (self.group.add_cluster(name, &[("site", name)]).await?, free_port()?);
        let mut command = join.agent_command(agent_program()?, &self.group.folder().join(name));
        command.args(["--cluster", "embedded"]);
        command.args(["--listen-metrics", &format!("127.0.0.1:{port}"), "--limit", "memory_bytes=1000000000"]);
        Ok((Process::start(&format!("agent-{name}"), self.group.folder(), command)?, port))
    }

    fn spec(&self, path: &str, cluster: &str) -> Value {
        let url = format!("file://{}", self.group.folder().join("repository").display());
        json!({
            "project": "default", "source": {"repoURL": url, "path": path, "targetRevision": "main"},
            "destination": {"name": cluster, "namespace": "default"},
        })
    }

    async fn create_application(&self, name: &str, spec: Value) -> Result<()> {
        let metadata = json!({"name": name, "labels": {"team": "shop"}});
        let application =
            json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "Application", "metadata": metadata, "spec": spec});
        self.create(&format!("{ARGO}/applications"), application).await.map(drop)
    }

    /// Creates an ApplicationSet for all clusters, whose policy needs an approval after the cluster `east`.
    async fn create_set(&self) -> Result<()> {
        let steps = json!([{"name": "first", "clusters": {"matchLabels": {"site": "east"}}}, {"name": "rest", "approval": true}]);
        let policy = json!({
            "apiVersion": "windlass.io/v1alpha1", "kind": "RolloutPolicy", "metadata": {"name": "careful"}, "spec": {"steps": steps},
        });
        self.create(&format!("{WINDLASS}/namespaces/argocd/rolloutpolicies"), policy).await?;
        let mut spec = self.spec(".", "{{name}}");
        spec["syncPolicy"] = json!({"automated": {}});
        let set = json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet",
            "metadata": {"name": "shop", "labels": {"team": "shop"}, "annotations": {"windlass.io/rollout-policy": "careful"}},
            "spec": {"generators": [{"clusters": {}}], "template": {"metadata": {"name": "shop-{{name}}"}, "spec": spec}},
        });
        self.create(&format!("{ARGO}/applicationsets"), set).await.map(drop)
    }

    /// Syncs the Application `broken`, which fails.
    fn fail_sync(&self) -> Result<()> {
        run("windlass", &self.group.data(0).join("admin.kubeconfig"), &["app", "sync", "broken"])?.expect_failure(&[])
    }
}

/// Waits until the sums over these processes have the given values, and returns that scrape.
async fn until(ports: &[u16], expected: &[(&str, u32)]) -> Result<Scrape> {
    wait_until(WAIT_DEADLINE, "metrics", async || {
        let scrape = Scrape::of(ports, Client::Curl).await?;
        scrape.expect(expected)?;
        Ok(Some(scrape))
    })
    .await
}

fn is_in_future(scrape: &Scrape, selector: &str) -> Result<bool> {
    let now = std::time::Duration::from_millis(system_time().0).as_secs_f64();
    Ok(scrape.sum(selector).with_context(|| format!("{selector} is missing"))? > now)
}

/// Checks the combined scrape of one hub and one agent that have deployed an ApplicationSet.
fn check_all_metrics(all: &Scrape) -> Result<()> {
    // One hub has no peers, no quota is set, nothing is frozen, and nothing subscribes to notifications.
    all.compare_with_reference(&[
        "windlass_raft_peer_up",
        "windlass_raft_peer_lag_entries",
        "windlass_project_quota",
        "windlass_project_throttled_total",
        "windlass_freeze_applications",
        "windlass_freeze_unconfirmed_agents",
        "windlass_rollout_stuck_rollbacks",
        "windlass_application_deleting",
        "windlass_application_conditions",
        "windlass_appset_order_warning",
        "windlass_cluster_problem",
        "argocd_notifications_deliveries_total",
        "argocd_notifications_trigger_eval_total",
    ])?;
    for certificate in ["root", "issuer", "hub", "agent"] {
        ensure!(is_in_future(
            all,
            &format!("windlass_certificate_expiry_timestamp_seconds certificate={certificate}")
        )?);
    }
    for limit in
        ["source_file_bytes", "tree_files", "render_bytes", "render_seconds", "applicationset_bytes", "memory_bytes"]
    {
        ensure!(all.sum(&format!("windlass_limit_used limit={limit}")) > Some(0.0), "{limit} is unused");
    }
    Ok(())
}

#[test]
fn a_hub_and_its_agents_export_the_documented_metrics() -> Result<()> {
    scenario(async {
        let hubs = Hubs::start(1, |group| {
            let backup = format!("[backup]\nevery_seconds = 3600\ndirectory = {:?}", group.folder());
            format!("{backup}\n[metrics]\napplication_labels = ['team']\napplicationset_labels = ['team']")
        })
        .await?;
        let ((_east, east), (mut west, _)) = (hubs.join("east").await?, hubs.join("west").await?);
        until(&hubs.ports, &[("argocd_cluster_connection_status", 2), ("windlass_agent_sessions", 2)]).await?;
        hubs.create_set().await?;
        let mut missing = hubs.spec(".", "east");
        missing["source"]["targetRevision"] = json!("missing");
        hubs.create_application("missing", missing).await?;
        let waiting = [
            (
                "argocd_app_info name=shop-east sync_status=Synced health_status=Healthy held= dest_server=windlass://east",
                1,
            ),
            ("argocd_app_info name=shop-west sync_status=OutOfSync held=rollout", 1),
            ("argocd_app_info name=missing sync_status=Unknown held= autosync_enabled=false", 1),
            ("argocd_app_sync_total name=shop-east phase=Succeeded", 1),
            ("argocd_app_sync_total name=shop-west", 0),
            ("argocd_app_labels name=missing label_team=shop", 1),
            ("argocd_appset_info resource_update_status=ApplicationSetUpToDate", 1),
            ("argocd_cluster_info server=windlass://east k8s_version=simulated", 1),
            ("windlass_rollout_info owner=shop phase=Paused waiting_for=Approval", 1),
            ("windlass_limit_used limit=bundle_resources", 1),
            ("windlass_limit_used limit=applications_per_applicationset", 2),
            ("windlass_limit_used limit=sessions", 2),
            ("windlass_operator_key_file_ok", 1),
        ];
        until(&hubs.ports, &waiting).await?;
        let agent = [
            ("windlass_agent_connected", 1),
            ("windlass_agent_applications sync_status=Synced health_status=Healthy", 1),
            ("windlass_limit_used limit=bundle_resources", 1),
            ("windlass_limit limit=memory_bytes", 1_000_000_000),
        ];
        until(&[east], &agent).await?;
        let all = wait_until(WAIT_DEADLINE, "a backup and a failed fetch", async || {
            let all = Scrape::of(&[hubs.ports[0], east], Client::Curl).await?;
            let has_failed = all.sum("argocd_git_fetch_fail_total revision=missing") > Some(0.0);
            Ok((has_failed && is_in_future(&all, "windlass_backup_next_timestamp_seconds")?).then_some(all))
        })
        .await?;
        check_all_metrics(&all)?;

        west.terminate().await?;
        let away =
            [("argocd_app_info name=shop-west held=disconnected", 1), ("windlass_clusters phase=Disconnected", 1)];
        let scrape = until(&hubs.ports, &away).await?;
        ensure!(
            scrape.sum("argocd_app_reconcile_timestamp name=shop-east")
                > all.sum("argocd_app_reconcile_timestamp name=shop-east")
        );

        hubs.group.request_until_accepted(Method::DELETE, &format!("{ARGO}/applications/missing"), None).await?;
        let scrape = until(&hubs.ports, &[("argocd_app_info", 2)]).await?;
        ensure!(scrape.sum("argocd_app_sync_total name=missing").is_none(), "a deleted Application still has counters");
        Ok(())
    })
}

#[test]
fn sums_and_first_failures_survive_a_leader_change() -> Result<()> {
    scenario(async {
        let mut hubs = Hubs::start(3, |_| String::new()).await?;
        let (_agent, agent) = hubs.join("east").await?;
        let folder = hubs.group.folder().join("repository/broken");
        fs::create_dir(&folder)?;
        fs::write(folder.join("a.yaml"), "{apiVersion: example.org/v1, kind: Unknown, metadata: {name: a}}")?;
        hubs.delivery.commit("blue")?;
        until(
            &hubs.ports,
            &[("windlass_raft_is_leader", 1), ("windlass_raft_peer_up", 2), ("argocd_cluster_connection_status", 1)],
        )
        .await?;

        // Prometheus has not seen the Application before its first sync fails.
        Scrape::of(&hubs.ports, Client::Prometheus).await?;
        hubs.create_application("broken", hubs.spec("broken", "east")).await?;
        hubs.fail_sync()?;
        until(&hubs.ports, &[(FAILED, 1), ("argocd_app_info", 1), ("windlass_raft_has_leader", 3)]).await?;
        Scrape::of(&hubs.ports, Client::Prometheus).await?.expect(&[(FAILED, 0)])?;
        for _ in 0..2 {
            Scrape::of(&hubs.ports, Client::Prometheus).await?.expect(&[(FAILED, 1)])?;
        }

        // The leader dies before Prometheus sees the second failure.
        hubs.fail_sync()?;
        until(&hubs.ports, &[(FAILED, 2)]).await?;
        let leader = hubs.group.leader_other_than(None, WAIT_DEADLINE).await?;
        hubs.group.kill(leader)?;
        let mut others = hubs.ports.clone();
        others.remove(leader);
        let sums = [(FAILED, 2), ("windlass_syncs_total", 2), ("argocd_app_info", 1), ("argocd_cluster_info", 1)];
        until(&others, &sums).await?;
        let first = Scrape::of(&others, Client::Prometheus).await?;
        ensure!(first.sum(FAILED).is_some_and(|count| count < 2.0), "increase() would miss the failure");
        Scrape::of(&others, Client::Prometheus).await?.expect(&sums)?;
        until(&others, &[("windlass_raft_peer_up", 1)]).await?;

        // A leader without a majority exports no Applications, and the agent still reports its own view.
        let successor = hubs.group.leader_other_than(Some(leader), WAIT_DEADLINE).await?;
        hubs.group.kill(3 - leader - successor)?;
        let alone =
            until(&[hubs.ports[successor]], &[("windlass_raft_is_leader", 0), ("windlass_raft_has_leader", 0)]).await?;
        ensure!(alone.sum("argocd_app_info").is_none());
        until(
            &[agent],
            &[("windlass_agent_connected", 0), ("windlass_agent_active", 1), ("windlass_agent_applications", 1)],
        )
        .await?;

        (0..3).try_for_each(|hub| hubs.group.restart(hub))?;
        until(&hubs.ports, &sums).await.map(drop)
    })
}

#[test]
fn a_hub_can_export_only_aggregates() -> Result<()> {
    scenario(async {
        let hubs = Hubs::start(1, |_| "[metrics]\naggregates_only = true".to_owned()).await?;
        let _agent = hubs.join("east").await?;
        hubs.create_set().await?;
        let sums =
            [("windlass_applications appset=shop sync_status=Synced", 1), ("windlass_syncs_total phase=Succeeded", 1)];
        let scrape = until(&hubs.ports, &sums).await?;
        for name in ["argocd_app_info", "argocd_app_sync_total", "argocd_app_reconcile_timestamp"] {
            ensure!(scrape.sum(name).is_none(), "{name} is exported");
        }
        ensure!(scrape.sum("argocd_app_reconcile_count dest_server=") > Some(0.0));
        Ok(())
    })
}
