//! Checks the files in `deploy/monitoring` without a running hub.

use std::fs;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use windlass_formats::{json::text, yaml};
use windlass_tests::{Workdir, skip, workspace_root};

use super::{
    items,
    prometheus::{AGENT_JOB, HUB_JOB, Programs},
    shipped, shipped_groups,
};

const RULE_TESTS: &str = include_str!("rule-tests.yaml");
const RUNBOOKS: &str = "deploy/docs/how-to/runbooks.md";

#[test]
fn each_alert_fires_after_its_period_and_only_for_its_fault() -> Result<()> {
    let Some(programs) = Programs::locate() else { return Ok(()) };
    let dir = Workdir::new("promtool")?;
    // The manual extracts the rule file in the same way.
    let manifest = shipped("alerts.yaml")?;
    dir.write("rules.yaml", manifest.split_once("\nspec:\n").context("alerts.yaml has no spec")?.1)?;
    dir.write("tests.yaml", RULE_TESTS)?;
    for arguments in [&["check", "rules", "--lint-fatal", "rules.yaml"][..], &["test", "rules", "tests.yaml"]] {
        let (is_valid, output) = programs.promtool(&dir, arguments, None)?;
        ensure!(is_valid, "{output}");
    }
    Ok(())
}

#[test]
fn each_alert_has_a_runbook_entry_and_a_rule_test() -> Result<()> {
    let (groups, tests) = (shipped_groups()?, yaml::value(RULE_TESTS)?);
    let rules: Vec<&Value> = groups.iter().flat_map(|group| items(&group["rules"])).collect();
    let alerts: Vec<&str> = rules.iter().map(|rule| text(rule, &["alert"])).collect();
    let page = fs::read_to_string(workspace_root().join(RUNBOOKS))?;
    assert_eq!(page.lines().filter_map(|line| line.strip_prefix("### ")).collect::<Vec<_>>(), alerts);
    assert_eq!(items(&tests["tests"]).iter().map(|test| text(test, &["name"])).collect::<Vec<_>>(), alerts);
    for (rule, alert) in rules.iter().zip(alerts) {
        assert_eq!(text(rule, &["annotations", "runbook"]), format!("{RUNBOOKS}#{}", alert.to_lowercase()));
    }
    Ok(())
}

#[test]
fn the_service_monitors_select_the_services() -> Result<()> {
    let (hubs, agent) = (shipped("hubs.yaml")?, shipped("agent.yaml")?);
    for (manifests, job) in [(&hubs, HUB_JOB), (&agent, AGENT_JOB)] {
        let service = object(manifests, "Service")?;
        assert_eq!(service["metadata"]["name"], job);
        check_selects(&object(manifests, "ServiceMonitor")?, &service)?;
    }
    let deployment = object(&fs::read_to_string(workspace_root().join("deploy/agent/agent.yaml"))?, "Deployment")?;
    assert_eq!(object(&agent, "Service")?["spec"]["selector"], deployment["spec"]["selector"]["matchLabels"]);

    let Some(showcase) = skip::shared("showcase") else { return Ok(()) };
    let monitor = yaml::value(&fs::read_to_string(showcase.join("monitoring/servicemonitor.yaml"))?)?;
    check_selects(&monitor, &object(&hubs, "Service")?)
}

fn object(manifests: &str, kind: &str) -> Result<Value> {
    let mut objects = yaml::values(manifests.as_bytes(), &yaml::Options::default())?.into_iter().map(|it| it.value);
    objects.find(|object| object["kind"] == kind).with_context(|| format!("there is no {kind}"))
}

fn check_selects(monitor: &Value, service: &Value) -> Result<()> {
    for (key, value) in monitor["spec"]["selector"]["matchLabels"].as_object().context("there is no selector")? {
        ensure!(service["metadata"]["labels"][key] == *value, "the Service lacks the label {key}: {value}");
    }
    ensure!(monitor["spec"]["endpoints"][0]["port"] == service["spec"]["ports"][0]["name"], "the ports differ");
    Ok(())
}
