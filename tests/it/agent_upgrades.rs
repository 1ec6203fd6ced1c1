//! Runs the manual's ApplicationSet for agent upgrades, with the real chart and simulated clusters.

use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use windlass_decide::agents::version_table::AGENT_VERSIONS;
use windlass_formats::{json, yaml};
use windlass_tests::{Binaries, WAIT_DEADLINE, Workdir, scenario, wait_until};

use crate::{
    airgap::{Centre, Plant, text},
    charts::output,
    fleet::same,
};

const MANUAL: &str = include_str!("../../deploy/docs/how-to/upgrade.md");
const SITES: [&str; 2] = ["east", "west"];

/// Returns the indented code block of the manual that contains a phrase, without its indentation.
fn block(phrase: &str) -> Result<String> {
    let block = MANUAL.split("```").skip(1).step_by(2).find(|block| block.contains(phrase));
    let lines = block.with_context(|| format!("the manual has no block with {phrase}"))?.lines().skip(1);
    Ok(lines.map(|line| format!("{}\n", line.strip_prefix("   ").unwrap_or(line))).collect())
}

/// Adds a cluster with a running agent, and labels it as the manual does.
async fn join(centre: &Centre, name: &str) -> Result<Plant> {
    let join = centre.hub.add_cluster(name, &format!("https://{name}.example.com")).await?;
    let mut site = Plant { name: name.to_owned(), agent: None, folder: Workdir::new(name)? };
    let hub = &centre.hub.address;
    site.start(&["--cluster", "embedded", "--hub", hub, "--root-pin", &join.pin, "--token", &join.token]).await?;
    centre.hub.connected(name).await?;
    let label = block("cluster set east")?.replace("east", name);
    centre.run(&Vec::from_iter(label.split_whitespace().skip(1))).await.map(|_| site)
}

/// Commits the chart, the version, and values that differ between the sites.
fn commit_fleet(centre: &Centre) -> Result<String> {
    let chart = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/charts/windlass-agent");
    for file in String::from_utf8(output(&chart, "find", &[".", "-type", "f", "-printf", "%P\n"])?)?.lines() {
        centre
            .repository
            .write(&format!("charts/windlass-agent/{file}"), &std::fs::read_to_string(chart.join(file))?)?;
    }
    centre.repository.write("agents/version.yaml", &block("digest:")?)?;
    for name in SITES {
        let image = json!({"repository": format!("{name}.example.com/agent"), "tag": "installed"});
        // No controller of a simulated cluster makes a PodDisruptionBudget healthy.
        let budget = json!({"enabled": false});
        let values = json!({"hubs": [format!("{name}-gateway:7443")], "image": image, "podDisruptionBudget": budget});
        centre.repository.write(&format!("agents/sites/{name}.yaml"), &values.to_string())?;
    }
    centre.repository.commit_and_push("agents")
}

/// Returns how many sites run the image of their own registry with this tag.
async fn count_running(centre: &Centre, tag: &str) -> Result<usize> {
    let mut count = 0;
    for name in SITES {
        let application = centre.hub.look.get("applications", "argocd", &format!("agent-{name}")).await?;
        let images = &application["status"]["summary"]["images"];
        count += usize::from(*images == json!([format!("{name}.example.com/agent:{tag}")]));
    }
    Ok(count)
}

#[test]
fn the_agents_own_chart_needs_only_the_oldest_agent() -> Result<()> {
    let (chart, cli) = (
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/charts/windlass-agent"),
        Binaries::locate()?.path("windlass")?,
    );
    let rendered = output(&chart, text(&cli)?, &["helm", "template", "agent", ".", "--set", "hubs={hub:7443}"])?;
    let documents = yaml::values(&rendered, &yaml::Options::default())?;
    let manifests = Vec::from_iter(documents.into_iter().map(|document| document.value));
    ensure!(manifests.iter().any(|manifest| manifest["kind"] == "Deployment"), "{manifests:?}");
    ensure!(AGENT_VERSIONS.of_manifests(&manifests).is_none(), "an older agent could not upgrade itself");
    Ok(())
}

#[test]
fn the_manuals_applicationset_upgrades_labelled_sites_in_steps_and_keeps_their_settings() -> Result<()> {
    scenario(async {
        let centre = Box::pin(Centre::start()).await?;
        let _sites = (Box::pin(join(&centre, "east")).await?, Box::pin(join(&centre, "west")).await?);
        centre.add_cluster("plant").await?;
        centre.run(&["cluster", "add", "in-cluster", "--label", "env=test"]).await?;
        let first = commit_fleet(&centre)?;

        let objects = block("kind: ApplicationSet")?;
        let (policy, set) = objects.split_once("---\n").context("the block has only one object")?;
        let (policy, mut set) = (yaml::value(policy)?, yaml::value(set)?);
        let spec = &mut set["spec"]["template"]["spec"];
        spec["source"]["repoURL"] = json!(centre.repository.url());
        // A simulated cluster lacks the namespace that an installed agent has.
        spec["syncPolicy"]["syncOptions"] = json!(["CreateNamespace=true"]);
        let mut hurried = policy.clone();
        for step in hurried["spec"]["steps"].as_array_mut().context("the policy has no steps")? {
            json::remove(step, &["soak"]);
        }
        centre.hub.apply(&hurried).await?;
        centre.hub.apply(&set).await?;
        for name in SITES {
            centre.hub.settled(&format!("agent-{name}"), &first).await?;
            let manifests = centre.run(&["app", "manifests", &format!("agent-{name}")]).await?;
            ensure!(manifests.contains(&format!("{name}-gateway:7443")), "{manifests}");
        }
        let names = centre.run(&["app", "list", "-o", "name"]).await?;
        ensure!(names.lines().count() == SITES.len(), "{names}");
        let version = yaml::value(&block("digest:")?)?;
        let tag = json::text(&version, &["image", "tag"]);
        ensure!(count_running(&centre, tag).await? == SITES.len());

        let file = centre.files.write("policy.json", policy.to_string())?;
        centre.run(&["apply", "-f", text(&file)?]).await?;
        centre.repository.write("agents/version.yaml", &block("digest:")?.replace(tag, "next"))?;
        let second = centre.repository.commit_and_push("next")?;
        Box::pin(await_canary_soak(&centre, &second)).await?;
        ensure!((count_running(&centre, "next").await?, count_running(&centre, tag).await?) == (1, 1));

        let _unprepared = Box::pin(join(&centre, "north")).await?;
        let failed = centre.hub.until("agent-north", |it| same(it, "/status/conditions/0/type", "ComparisonError"));
        ensure!(failed.await?["status"]["operationState"].is_null(), "a site without values was synced");
        Ok(())
    })
}

async fn await_canary_soak(centre: &Centre, commit: &str) -> Result<()> {
    wait_until(WAIT_DEADLINE, "the soak of the canary", async || {
        let rollouts: Vec<Value> = centre.hub.look.list("rollouts", "argocd").await?;
        let rollout = rollouts.iter().find(|it| it["spec"]["revision"] == commit).context("no rollout")?;
        same(rollout, "/status/stepName", "canary")?;
        same(rollout, "/status/waitingFor", "Soak").map(Some)
    })
    .await
}
