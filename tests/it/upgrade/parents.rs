//! Tests a parent Application whose cluster has an agent of the release.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use windlass_tests::scenario;

use super::released_hub;
use crate::fleet::{AgentOptions, Fleet, automated, same};

const NAMESPACE: &str = "default";

fn config_map(name: &str, value: &str, annotations: &Value) -> String {
    let metadata = json!({"name": name, "namespace": NAMESPACE, "annotations": annotations});
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"value": value}}).to_string()
}

/// In the second commit, only the hook differs in the cluster.
#[test]
fn each_sync_runs_the_hooks_and_self_heal_continues() -> Result<()> {
    let Some(released) = released_hub() else { return Ok(()) };
    let options = AgentOptions { binary: Some(released.with_file_name("windlass-agent")), ..AgentOptions::default() };
    scenario(async {
        let fleet = Fleet::start_with(["in-cluster"], options).await?;
        let (site, repository) = (fleet.first()?, fleet.repository("root")?);
        let (code, output) = fleet.hub.windlass(&["proj", "trust", "default"]).await?;
        ensure!(code == 0, "{output}");
        let mut project = json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "AppProject",
            "metadata": {"name": "team", "namespace": "argocd"}, "spec": {},
        });
        let mut root = fleet.application("root", &repository, ".", automated(true, true))?;
        root["spec"]["destination"]["namespace"] = json!("argocd");
        let annotations = json!({"argocd.argoproj.io/hook": "Sync"});
        for (web, hook) in [("1", "1"), ("1", "2"), ("3", "3")] {
            // The change on the hub starts each sync.
            project["spec"]["description"] = json!(hook);
            repository.write("project.json", &project.to_string())?;
            repository.write("web.json", &config_map("web", web, &json!({})))?;
            repository.write("hook.json", &config_map("hook", hook, &annotations))?;
            let commit = repository.commit_and_push("a ConfigMap and a hook")?;
            fleet.hub.apply(&root).await?;
            fleet.hub.push_event(repository.url(), &commit).await?;
            let has_ended = |it: &Value| {
                same(it, "/status/operationState/syncResult/revision", commit.as_str())?;
                same(it, "/status/operationState/phase", "Succeeded")
            };
            fleet.hub.until("root", has_ended).await?;
            let ran = site.look.get("configmaps", NAMESPACE, "hook").await?;
            ensure!(ran["data"]["value"] == hook, "{ran}");

            site.plane.kubectl(&["-n", NAMESPACE, "delete", "configmap", "web"]).await?;
            site.look.until("configmaps", NAMESPACE, "web", |it| same(it, "/data/value", web)).await?;
        }
        Ok(())
    })
}
