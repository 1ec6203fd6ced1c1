//! Tests that a pass does not wait for the slow generators and renders of a project.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use windlass_model::status::conditions::{COMPARISON_ERROR, PRUNE_DELAYED, THROTTLED};
use windlass_tests::scenario;

use super::{application, condition, config_map, slow_set, two_projects, until_in_target};

fn waits_for_slow(application: &Value, reason: &str) -> Result<()> {
    let blockers = &application["status"]["blockers"];
    let mut all = blockers.as_array().into_iter().flatten();
    ensure!(all.any(|it| it["reason"] == reason && it["object"]["name"] == "slow"), "{blockers}");
    Ok(())
}

#[test]
fn slow_work_continues_in_the_background_and_holds_only_what_may_move_to_it() -> Result<()> {
    scenario(async {
        let (fleet, silent) = (two_projects().await?, TcpListener::bind("127.0.0.1:0").await?);
        let (hub, repository) = (&fleet.hub, fleet.repository("all")?);
        let write = |directory: &str, name: &str| {
            repository.write(&format!("{directory}/map.json"), &config_map("web", name, &json!({})).to_string())
        };
        let applications = [("shop", "slow", "first"), ("bank", "giver", "moving"), ("bank", "other", "old")];
        applications.iter().try_for_each(|(_, name, map)| write(name, map))?;
        repository.commit_and_push("start")?;
        for (project, name, _) in applications {
            hub.apply(&application(project, name, &repository)).await?;
        }
        for (_, name, map) in applications {
            until_in_target(&fleet, name, map).await?;
        }

        // The render of `slow` waits for a server that never responds, and then fails.
        let remote = format!("http://{}/base.git//base?ref=main", silent.local_addr()?);
        repository.write("slow/kustomization.yaml", &json!({"resources": [remote]}).to_string())?;
        write("giver", "staying")?;
        let added = config_map("web", "added", &json!({})).to_string();
        repository.write("other/added.json", &added)?;
        hub.push_event(repository.url(), &repository.commit_and_push("move")?).await?;
        until_in_target(&fleet, "other", "added").await?;
        hub.until("slow", |it| condition(it, THROTTLED).map(drop)).await?;
        until_in_target(&fleet, "giver", "staying").await?;
        condition(&hub.look.get("applications", "argocd", "giver").await?, PRUNE_DELAYED)?;
        hub.until("giver", |it| waits_for_slow(it, "UnknownReceiver")).await?;
        drop(silent);
        hub.until("slow", |it| condition(it, COMPARISON_ERROR).map(drop)).await?;
        hub.until("giver", |it| waits_for_slow(it, "BrokenReceiver")).await?;

        hub.apply(&slow_set(&application("shop", "slow", &repository)["spec"])).await?;
        hub.look.until("applicationsets", "shop", "many", |it| condition(it, THROTTLED).map(drop)).await?;
        repository.write("other/later.json", &added.replace("added", "later"))?;
        hub.push_event(repository.url(), &repository.commit_and_push("later")?).await?;
        until_in_target(&fleet, "other", "later").await?;
        condition(&hub.look.get("applicationsets", "shop", "many").await?, THROTTLED).map(drop)
    })
}
