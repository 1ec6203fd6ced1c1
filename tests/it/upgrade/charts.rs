//! Tests that an upgrade restarts no Pod, reruns no Job and changes no generated value of a chart.

use std::os::unix::fs::symlink;

use anyhow::{Result, ensure};
use serde_json::Value;
use windlass_tests::{Workdir, scenario};

use super::{
    released_hub,
    rendering::{start, upgrade},
};
use crate::{
    fleet::{Fleet, agent_program, automated, revision, same},
    helm_lifecycle::{decoded, push_chart},
};

const CHART: &str = r#"{{- $authority := genCA "shop" 365 }}
apiVersion: v1
kind: Secret
metadata: {name: db}
data: {password: {{ randAlphaNum 20 | b64enc }}, authority: {{ $authority.Cert | b64enc }}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}, annotations: {rollme: "{{ randAlphaNum 5 }}"}}
    spec: {containers: [{name: web, image: "web:1"}]}
---
apiVersion: batch/v1
kind: Job
metadata: {name: "run-{{ randAlphaNum 8 | lower }}"}
spec: {template: {spec: {restartPolicy: Never, containers: [{name: main, image: "job:1"}]}}}
---
apiVersion: batch/v1
kind: Job
metadata: {name: migrate, annotations: {helm.sh/hook: pre-upgrade}}
spec: {template: {spec: {restartPolicy: Never, containers: [{name: main, image: "job:1"}]}}}
"#;

/// Returns the Secret, the template of the Pods, and the UIDs of the Jobs.
async fn objects(fleet: &Fleet) -> Result<(Value, Value, Vec<String>)> {
    let look = &fleet.first()?.look;
    let jobs = look.list("jobs", "shop").await?.iter().map(|job| revision(job).0).collect();
    Ok((look.get("secrets", "shop", "db").await?, look.get("deployments", "shop", "web").await?["spec"].take(), jobs))
}

#[test]
fn an_upgrade_changes_nothing_that_a_chart_has_generated() -> Result<()> {
    let Some(released) = released_hub() else { return Ok(()) };
    scenario(async {
        let folder = Workdir::new("program")?;
        let mut fleet = start(&released, &folder).await?;
        let repository = fleet.repository("shop")?;
        let commit = push_chart(&repository, CHART)?;
        fleet.hub.apply(&fleet.application("shop", &repository, "chart", automated(true, true))?).await?;
        let plain = fleet.repository("plain")?;
        let secret =
            "{apiVersion: v1, kind: Secret, metadata: {name: db}, stringData: {password: a{{ randAlphaNum 20 }} }}";
        let plain_commit = push_chart(&plain, secret)?;
        fleet.hub.apply(&fleet.application("plain", &plain, "chart", automated(true, true))?).await?;
        let synced = fleet.hub.settled("plain", &plain_commit).await?;
        fleet.hub.settled("shop", &commit).await?;
        let before = objects(&fleet).await?;

        fleet.hub.process.kill()?;
        upgrade(&mut fleet, &folder).await?;
        std::fs::remove_file(folder.join("windlass-agent"))?;
        symlink(agent_program()?, folder.join("windlass-agent"))?;
        fleet.sites[0].agent.kill()?;
        fleet.sites[0].agent.restart()?;
        fleet.hub.until("shop", |it| same(it, "/status/conditions/0/type", "RenderingChanged")).await?;
        ensure!(fleet.hub.windlass(&["app", "get", "shop", "--hard-refresh"]).await?.0 == 0);
        ensure!(objects(&fleet).await? == before, "the upgrade has changed an object");
        plain.write("README.md", "text")?;
        let status = fleet.hub.settled("plain", &plain.commit_and_push("text")?).await?["status"].take();
        ensure!(status["conditions"].is_null() && status["history"] == synced["status"]["history"], "{status}");

        fleet.hub.settled("shop", &push_chart(&repository, &CHART.replace("web:1", "web:2"))?).await?;
        let (secret, ..) = objects(&fleet).await?;
        for key in ["password", "authority"] {
            ensure!(decoded(&secret, key) == decoded(&before.0, key), "the next commit has changed {key}");
        }
        Ok(())
    })
}
