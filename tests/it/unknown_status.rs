//! Tests that an Application does not become Unknown merely because its agent is still reading a slow cluster.

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use serde_json::json;
use windlass_formats::time::Millis;
use windlass_model::resource::Kind;
use windlass_tests::{GitRepo, GitServer, scenario};

use crate::embedded::InProcessFleet;

fn add_config_map(repository: &GitRepo, name: &str) -> Result<String> {
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}});
    repository.write(&format!("{name}.yaml"), &map.to_string())?;
    repository.commit_and_push(name)
}

async fn until_synced(fleet: &InProcessFleet, commit: &str) -> Result<()> {
    let synced = fleet.until("shop", |application| {
        let status = &application["status"];
        ensure!(status["sync"]["status"] == "Synced" && status["sync"]["revision"] == commit);
        Ok(())
    });
    synced.await.map(drop)
}

/// Fails as soon as the hub shows an Unknown status.
async fn watch_for_unknown(fleet: &InProcessFleet) -> Result<()> {
    let mut revisions = fleet.node.replica.live().revision();
    loop {
        let status = &fleet.applications()["shop"]["status"];
        if status["sync"]["status"] == "Unknown" || status["health"]["status"] == "Unknown" {
            bail!("the hub shows {status}");
        }
        revisions.changed().await?;
    }
}

#[test]
fn neither_a_new_resource_nor_a_restart_of_the_agent_shows_unknown() -> Result<()> {
    scenario(async {
        let fleet = InProcessFleet::start(Duration::from_millis(200)).await?;
        let git = GitServer::temporary().await?;
        let repository = git.create("shop")?;
        let first = add_config_map(&repository, "first")?;
        let mut east = fleet.join(1, "east", "https://east.example.com").await?;
        let application = json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "Application", "metadata": {"name": "shop"},
            "spec": {
                "project": "default", "source": {"repoURL": repository.url(), "path": ".", "targetRevision": "main"},
                "destination": {"name": "east", "namespace": "shop"},
                "syncPolicy": {"automated": {}, "syncOptions": ["CreateNamespace=true"]},
            },
        });
        fleet.create(Kind::Application, &application).await?;
        until_synced(&fleet, &first).await?;

        east.cluster.with(|cluster| cluster.faults.latency = Millis(400));
        let steps = async {
            until_synced(&fleet, &add_config_map(&repository, "second")?).await?;
            east.stop();
            fleet.restart(&mut east);
            until_synced(&fleet, &add_config_map(&repository, "third")?).await
        };
        tokio::select! {
            result = steps => result?,
            result = watch_for_unknown(&fleet) => result?,
        }
        fleet.stop().await;
        Ok(())
    })
}
