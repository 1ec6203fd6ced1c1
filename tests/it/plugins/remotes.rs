//! Tests an Application that has a plugin beside a source with a remote base.

use std::fs;

use anyhow::{Result, ensure};
use serde_json::json;
use windlass_tests::scenario;

use super::{Sidecars, named, script};
use crate::fleet::{AgentOptions, FleetBuilder, automated, same};

#[test]
fn each_version_of_a_remote_base_runs_the_plugin_once() -> Result<()> {
    scenario(async {
        let Some(sidecars) = Sidecars::start().await? else { return Ok(()) };
        let section = format!("[plugins]\nsocket_directory = {:?}\n", sidecars.home.path());
        let builder = FleetBuilder::new().hub_config(move |config| Ok(config + &section));
        let mut fleet = builder.start_fleet(["east"], AgentOptions::default()).await?;
        let (shared, repository) = (fleet.repository("shared")?, fleet.repository("shop")?);
        let publish = |name: &str| {
            let generator = format!("configMapGenerator: [{{name: {name}, options: {{disableNameSuffixHash: true}}}}]");
            shared.write("base/kustomization.yaml", &generator)?;
            shared.commit_and_push(name)
        };
        let runs = || fs::read_to_string(sidecars.home.join("runs")).unwrap().lines().count();
        publish("first")?;
        repository.write("overlay/kustomization.yaml", &format!("resources: ['{}//base?ref=main']", shared.url()))?;
        repository.write("web/generate.sh", &script("$(echo >>$SHARED/runs)"))?;
        repository.commit_and_push("first")?;
        let mut application = fleet.application("web", &repository, "web", automated(true, true))?;
        let source = application["spec"].as_object_mut().unwrap().remove("source");
        application["spec"]["sources"] = json!([source, source]);
        application["spec"]["sources"][0]["plugin"] = named();
        application["spec"]["sources"][1]["path"] = json!("overlay");
        fleet.hub.apply(&application).await?;
        fleet.hub.until("web", |it| same(it, "/status/sync/status", "Synced")).await?;

        publish("second")?;
        fleet.hub.restart().await?;
        fleet.first()?.look.until_gone("configmaps", "web", "first").await?;
        fleet.first()?.look.until("configmaps", "web", "second", |_| Ok(())).await?;
        fleet.hub.restart().await?;
        ensure!(fleet.hub.windlass(&["app", "get", "web", "--refresh"]).await?.0 == 0, "the refresh has failed");
        ensure!(runs() == 2, "the plugin has run {} times", runs());
        Ok(())
    })
}
