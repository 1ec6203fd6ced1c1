//! Tests that the air-gapped site of every released version gets the exports with which its agent is upgraded.

use std::fs;

use anyhow::{Result, ensure};
use serde_json::json;
use windlass_agent::cluster::EmbeddedCluster;
use windlass_airgap::export::SiteIndex;
use windlass_model::{ids::Digest, status::conditions::AGENT_UPGRADE_REQUIRED, version::ProductVersion};
use windlass_tests::Workdir;

use super::{
    archives::for_each_archive,
    copy_directory,
    fixture::{contents, ensure_contents, has_condition, start_agent, succeed, until_data, until_decrypted, with_hub},
};
use crate::{
    airgap::{Plant, text},
    fleet::Hub,
};

/// The shortest file that the CLI takes for an agent.
const BINARY: &[u8] = b"\x7fELF WINDLASS_AGENT_LISTEN_REGISTRY";

/// Exports the site to its directory `name`, and returns the index.
async fn export(hub: &Hub, plant: &Plant, name: &str, flags: &[&str]) -> Result<SiteIndex> {
    let directory = plant.folder.join(name);
    succeed(hub, &[&["airgap", "export", "--cluster", "plant", "-o", text(&directory)?], flags].concat()).await?;
    Ok(SiteIndex::unverified(&fs::read_to_string(directory.join("sites/plant.index"))?)?)
}

async fn is_withheld(hub: &Hub) -> Result<bool> {
    Ok(has_condition(&hub.look.get("applications", "argocd", "plant").await?, AGENT_UPGRADE_REQUIRED))
}

async fn upgrade_site(hub: &Hub, archive: &Workdir) -> Result<()> {
    let plant = Plant { name: "plant".to_owned(), agent: None, folder: Workdir::new("plant")? };
    copy_directory(&archive.join("airgap/site"), &plant.folder.join("data"))?;
    succeed(hub, &["airgap", "import", text(&archive.join("airgap/plant.report"))?]).await?;
    let cluster = hub.look.get("clusters", "", "plant").await?;
    let version: ProductVersion = serde_json::from_value(cluster["status"]["facts"]["agentVersion"].clone())?;
    let is_too_old = version < ProductVersion::OLDEST_PEER;
    ensure!(is_withheld(hub).await? == is_too_old, "{version}");

    let binary = plant.folder.join("binary");
    fs::write(&binary, BINARY)?;
    let index = export(hub, &plant, "first", &["--agent-binary", text(&binary)?]).await?;
    ensure!(index.agent_binary == Some(Digest::of(BINARY)));
    ensure!(index.desired.assignments.is_empty() == is_too_old, "{version}: {:?}", index.desired);
    if !is_too_old {
        return Ok(());
    }

    // The new agent starts on the site's data.
    let cluster = EmbeddedCluster::new(1);
    let agent = start_agent(&plant.folder.join("data"), &cluster, None);
    until_data(&cluster, "plant", "settings", json!({"color": "green"})).await?;
    until_decrypted(&cluster, "plant").await?;
    let deployed = contents(&cluster);
    plant.import(&plant.folder.join("first"), &[]).await?;
    let key = deployed.keys().find(|key| key.name == "settings").cloned().unwrap_or_default();
    cluster.with(|cluster| cluster.patch(&key, &json!({"data": {"color": "red"}}), "kubectl"))?;
    until_data(&cluster, "plant", "settings", json!({"color": "green"})).await?;
    ensure_contents(&cluster, &deployed)?;

    let report = plant.folder.join("report");
    plant.run(&["report", "-o", text(&report)?]).await?;
    succeed(hub, &["airgap", "import", text(&report)?]).await?;
    ensure!(!is_withheld(hub).await?);
    export(hub, &plant, "second", &[]).await?;
    plant.import(&plant.folder.join("second"), &[]).await?;
    until_data(&cluster, "plant", "settings", json!({"color": "blue"})).await?;
    agent.stop().await
}

#[test]
fn a_too_old_site_gets_only_the_binary_until_its_new_agent_has_reported() -> Result<()> {
    for_each_archive(|archive| archive.join("airgap").exists(), with_hub("hub", upgrade_site))
}
