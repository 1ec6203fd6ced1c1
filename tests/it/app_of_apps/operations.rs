//! Tests that an operation on a parent means the same for its cluster's part as for any other Application.

use anyhow::{Context as _, Result, ensure};
use reqwest::Method;
use serde_json::{Value, json};
use windlass_formats::{json, time::Millis};
use windlass_model::manifest::ResourceKey;
use windlass_tests::{WAIT_DEADLINE, scenario, wait_until};

use super::{APPLICATIONS, Fixture, is, names, parent, text};

const PHASE: &str = "/status/operationState/phase";

/// Creates a parent with a child, a ConfigMap and a Job for the phase `hook`. The Job does not finish by itself.
async fn start(hook: &str, sync_policy: Value) -> Result<Fixture> {
    let setting = Fixture::start().await?;
    setting.site.cluster().with(|cluster| cluster.delays.job = Millis::from_secs(100_000));
    let (mut root, mut child) = (parent(&setting.url()), parent(&setting.url()));
    root["spec"]["syncPolicy"] = sync_policy;
    child["metadata"] = json!({"name": "child", "namespace": "argocd"});
    child["spec"]["source"]["path"] = json!("child");
    child["spec"]["destination"]["namespace"] = json!("default");
    let map = |name: &str| {
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "namespace": "default"}}).to_string()
    };
    let job = json!({
        "apiVersion": "batch/v1", "kind": "Job",
        "metadata": {"name": "hook", "namespace": "default", "annotations": {"argocd.argoproj.io/hook": hook}},
        "spec": {"template": {"spec": {"restartPolicy": "Never", "containers": [{"name": "main", "image": "hook"}]}}},
    });
    let git = &setting.repository;
    git.write("apps/child.yaml", &child.to_string())?;
    git.write("apps/web.yaml", &map("web"))?;
    git.write("apps/hook.yaml", &job.to_string())?;
    git.write("child/map.yaml", &map("own"))?;
    git.commit("a child, a ConfigMap and a hook")?;
    setting.group.request_until_accepted(Method::POST, APPLICATIONS, Some(&root)).await?;
    let is_compared = |it: &Value| {
        ensure!(names(it).contains(&"child"), "the resources are {:?}", names(it));
        Ok(())
    };
    setting.until("platform", is_compared).await?;
    Ok(setting)
}

async fn sync(setting: &Fixture, round: &str, sync: Value) -> Result<()> {
    let operation =
        json!({"initiatedBy": {"username": "admin"}, "info": [{"name": "round", "value": round}], "sync": sync});
    setting.edit(&format!("{APPLICATIONS}/platform"), |it| json::set(it, &["operation"], operation.clone())).await?;
    setting.until("platform", |it| is(it, "/status/operationState/operation/info/1/value", round)).await.map(drop)
}

async fn until_hook(setting: &Fixture, exists: bool) -> Result<()> {
    let key = ResourceKey::of(
        &json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "hook", "namespace": "default"}}),
    );
    wait_until(WAIT_DEADLINE, "the hook to be created or deleted", async || {
        Ok((setting.site.cluster().with(|cluster| cluster.get(&key).is_some()) == exists).then_some(()))
    })
    .await
}

/// A `Sync` hook is in the last wave, for which only the agent waits.
#[test]
fn terminating_a_manual_sync_stops_the_agents_wave() -> Result<()> {
    scenario(async {
        for hook in ["PreSync", "Sync"] {
            let setting = start(hook, json!({})).await?;
            sync(&setting, "first", json!({})).await?;
            until_hook(&setting, true).await?;
            setting.until("platform", |it| is(it, PHASE, "Running")).await?;
            let path = "/api/v1/applications/platform/operation";
            setting.group.request_until_accepted(Method::DELETE, path, None).await?;
            until_hook(&setting, false).await?;
            setting.until("platform", |it| is(it, PHASE, "Failed")).await?;
            ensure!(hook == "Sync" || setting.in_cluster("ConfigMap", "web").is_none(), "a later wave was applied");
        }
        Ok(())
    })
}

#[test]
fn a_termination_waits_for_a_disconnected_agent_until_its_cluster_is_removed() -> Result<()> {
    scenario(async {
        let setting = start("Sync", json!({})).await?;
        sync(&setting, "first", json!({})).await?;
        until_hook(&setting, true).await?;
        // A termination ends an unreported operation at once, so the report must precede the wave.
        let platform = setting.application("platform").await?.context("the parent")?;
        ensure!(platform.pointer("/status/operationState/syncResult").is_some(), "the wave preceded the first report");
        let Fixture { group, site, repository: _repository } = setting;
        site.stop().await?;
        group.request_until_accepted(Method::DELETE, "/api/v1/applications/platform/operation", None).await?;
        let (application, cluster) =
            (format!("{APPLICATIONS}/platform"), "/apis/windlass.io/v1alpha1/clusters/in-cluster");
        let waits = |it: &Value| {
            let message = text(it, "/status/operationState/message");
            ensure!(message.contains("to confirm the termination"), "{message}");
            is(it, PHASE, "Terminating")
        };
        group.wait_for_object(WAIT_DEADLINE, &application, waits).await?;
        group.request_until_accepted(Method::DELETE, cluster, None).await?;
        group.wait_for_object(WAIT_DEADLINE, &application, |it| is(it, PHASE, "Failed")).await.map(drop)
    })
}

#[test]
fn a_sync_finishes_if_automated_sync_is_turned_off_during_a_wave() -> Result<()> {
    scenario(async {
        let setting = start("PreSync", json!({"automated": {}})).await?;
        until_hook(&setting, true).await?;
        let turn_off = |it: &mut Value| json::set(it, &["spec", "syncPolicy"], json!({}));
        setting.edit(&format!("{APPLICATIONS}/platform"), turn_off).await?;
        setting.site.cluster().with(|cluster| cluster.delays.job = Millis(0));
        setting.until("platform", |it| is(it, PHASE, "Succeeded")).await?;
        ensure!(setting.in_cluster("ConfigMap", "web").is_some(), "the last wave is missing");
        Ok(())
    })
}

#[test]
fn the_agent_obeys_the_strategy_and_the_options_of_a_request() -> Result<()> {
    scenario(async {
        let setting = start("PreSync", json!({})).await?;
        // The sync would never end if the hook ran.
        let plain = json!({"syncStrategy": {"apply": {}}});
        let forced = json!({"syncStrategy": {"apply": {"force": true}}, "syncOptions": ["Replace=true"]});
        let mut uids = Vec::new();
        for (round, request) in [("plain", plain), ("forced", forced)] {
            sync(&setting, round, request).await?;
            setting.until("platform", |it| is(it, PHASE, "Succeeded")).await?;
            let map = setting.in_cluster("ConfigMap", "web").context("the ConfigMap")?;
            uids.push(text(&map, "/metadata/uid").to_owned());
        }
        ensure!(uids.first() != uids.last(), "the ConfigMap was not recreated");
        Ok(())
    })
}

#[test]
fn a_wait_for_a_missing_crd_names_it_and_can_be_terminated() -> Result<()> {
    scenario(async {
        let setting = start("PostSync", json!({})).await?;
        let annotations = json!({"argocd.argoproj.io/sync-options": "SkipDryRunOnMissingResource=true"});
        let metadata = json!({"name": "blue", "namespace": "default", "annotations": annotations});
        let widget = json!({"apiVersion": "example.com/v1", "kind": "Widget", "metadata": metadata});
        setting.repository.write("apps/widget.yaml", &widget.to_string())?;
        setting.repository.commit("a resource without a CRD")?;
        sync(&setting, "first", json!({})).await?;
        let names_it = |it: &Value| {
            let message = text(it, "/status/operationState/message");
            ensure!(message.contains("Widget") && !it["status"].to_string().contains("in-cluster-wave"), "{message}");
            is(it, PHASE, "Running")
        };
        setting.until("platform", names_it).await?;
        setting.group.request_until_accepted(Method::DELETE, "/api/v1/applications/platform/operation", None).await?;
        setting.until("platform", |it| is(it, PHASE, "Failed")).await.map(drop)
    })
}
