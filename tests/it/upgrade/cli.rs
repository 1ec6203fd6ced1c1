//! Tests the commands that the upgrade guide runs with the new CLI against a released hub.

use std::fs;

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use windlass_model::version::ProductVersion;
use windlass_tests::scenario;

use super::released_hub;
use crate::fleet::{AgentOptions, FleetBuilder};

#[test]
fn the_new_cli_checks_a_released_hub_for_too_old_agents() -> Result<()> {
    let Some(released) = released_hub() else { return Ok(()) };
    scenario(async {
        let options =
            AgentOptions { binary: Some(released.with_file_name("windlass-agent")), ..AgentOptions::default() };
        let mut fleet = FleetBuilder::new().hub_program(released).start_fleet(["east"], options).await?;
        let hub = &fleet.hub;
        // The build of a release has its commit after the version.
        let is_released = |cluster: &Value| {
            let version = &cluster["status"]["facts"]["agentVersion"];
            ensure!(version.as_str().is_some_and(|it| it.starts_with("0.4.0")), "the agent's version is {version}");
            Ok(())
        };
        hub.look.until("clusters", "", "east", is_released).await?;
        let backup = hub.kubeconfig.with_file_name("before.windlass-backup").display().to_string();
        for line in
            [&["hub", "status", "--strict"][..], &["hub", "members", "-o", "wide"], &["admin", "backup", &backup]]
        {
            let (code, output) = hub.windlass(line).await?;
            ensure!(code == 0, "{line:?}: {output}");
        }

        // No binary of an older agent is available, so the test replaces the version that a stopped agent has reported.
        fleet.sites.clear();
        let status = json!({"status": {"facts": {"agentVersion": "0.3.0"}}}).to_string();
        hub.kubectl.run(&["patch", "cluster", "east", "--subresource=status", "--type=merge", "-p", &status]).await?;
        let (code, output) = hub.windlass(&["hub", "status", "--strict", "-o", "json"]).await?;
        let expected = json!([{"cluster": "east", "version": "0.3.0", "airGapped": false}]);
        ensure!(code == 1 && serde_json::from_str::<Value>(&output)?["status"]["tooOldAgents"] == expected, "{output}");
        ensure!(hub.windlass(&["hub", "status", "--strict", "--allow-old-agents"]).await?.0 == 0);
        let (_, listed) = hub.windlass(&["cluster", "list", "--agent-version=<0.4.0"]).await?;
        ensure!(listed.contains("agent 0.3.0 is too old"), "{listed}");
        Ok(())
    })
}

#[test]
fn the_web_ui_has_the_oldest_version_of_the_hub() -> Result<()> {
    let source = fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../hub/ui/lib/status.js"))?;
    let line = source.lines().find(|line| line.starts_with("const OLDEST_AGENT")).context("no OLDEST_AGENT")?;
    ensure!(line.contains(&format!("\"{}\"", ProductVersion::OLDEST_PEER)), "{line}");
    Ok(())
}
