//! Runs the scripts in `tests/node`, each on its own Kubernetes node with real Pods.

use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, ensure};
use windlass_test_support::short_or_long;
use windlass_tests::{Binaries, UNSUPPORTED, skip, workspace_root};

/// Runs `tests/node/SCRIPT` with the directory of the binaries as its argument. The node enforces the deadline.
fn run_on_node(script: &str) -> Result<()> {
    if short_or_long(true, false) {
        skip::skipped("tests with real Pods run only with WINDLASS_LONG=1");
        return Ok(());
    }
    let scripts = workspace_root().join("tests/node");
    let output = Command::new(scripts.join("run"))
        .arg(scripts.join(script))
        .arg(Binaries::locate()?.dir())
        .stdin(Stdio::null())
        .stdout(Stdio::inherit())
        .output()
        .context("run tests/node/run")?;
    let errors = String::from_utf8_lossy(&output.stderr);
    if output.status.code() == Some(UNSUPPORTED) {
        skip::without_peer(errors.trim());
        return Ok(());
    }
    ensure!(output.status.success(), "tests/node/{script} failed ({}):\n{errors}", output.status);
    Ok(())
}

#[test]
fn the_node_runs_pods_with_volumes_and_services() -> Result<()> {
    run_on_node("self-test")
}

#[test]
fn the_hubs_survive_an_upgrade_a_lost_volume_and_scaling() -> Result<()> {
    run_on_node("hub-lifecycle")
}

#[test]
fn the_in_cluster_agent_rolls_back_a_commit_that_crashes() -> Result<()> {
    run_on_node("hub-rollout")
}

#[test]
fn a_healthy_release_that_fails_its_smoke_test_is_rolled_back_at_the_canary() -> Result<()> {
    run_on_node("job-check")
}

#[test]
fn the_hubs_use_ipv6_and_given_secrets_and_are_restored_from_a_backup() -> Result<()> {
    run_on_node("hub-secrets")
}

#[test]
fn the_agent_chart_fails_over_updates_and_works_without_a_hub() -> Result<()> {
    run_on_node("agent-chart")
}

#[test]
fn an_agent_upgrades_itself_and_rolls_back_bad_images() -> Result<()> {
    run_on_node("agent-upgrade")
}

#[test]
fn the_chart_and_an_applicationset_take_over_an_installed_agent() -> Result<()> {
    run_on_node("agent-adoption")
}

#[test]
fn a_user_reads_logs_and_opens_a_terminal_in_the_browser() -> Result<()> {
    // The node has no network, so the browser's test tools are installed first.
    if short_or_long(false, true) {
        let status = Command::new(workspace_root().join("tests/web/run")).arg("install").status()?;
        ensure!(status.success(), "tests/web/run install failed ({status})");
    }
    run_on_node("logs-and-terminal")
}

#[test]
fn an_air_gapped_site_runs_imported_images_and_rolls_back() -> Result<()> {
    run_on_node("air-gap")
}

#[test]
fn a_kit_starts_an_empty_node_without_a_registry() -> Result<()> {
    run_on_node("air-gap-kit")
}
