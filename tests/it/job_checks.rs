//! Tests a Job as a rollout check with a hub and two agents. `tests/node/job-check` uses real Pods and the CLI.

use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use windlass_decide::rollouts::RolloutView;
use windlass_formats::json;
use windlass_model::resource::Kind;
use windlass_tests::{GitServer, WAIT_DEADLINE, scenario, wait_until};

use crate::embedded::{InProcessAgent, InProcessFleet};

async fn create_shop(fleet: &InProcessFleet, url: &str) -> Result<()> {
    let east = json!({"matchLabels": {"cluster": "east"}});
    let canary = json!({"name": "canary", "applications": east, "checks": [{"name": "smoke", "job": "smoke"}]});
    let policy = json!({
        "apiVersion": "windlass.io/v1alpha1", "kind": "RolloutPolicy", "metadata": {"name": "tested"},
        "spec": {"minReady": "0s", "steps": [canary, {"name": "fleet"}]},
    });
    fleet.create(Kind::RolloutPolicy, &policy).await?;
    let set = json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet",
        "metadata": {"name": "shop", "annotations": {"windlass.io/rollout-policy": "tested"}},
        "spec": {
            "generators": [{"clusters": {}}],
            "template": {"metadata": {"name": "{{name}}", "labels": {"cluster": "{{name}}"}}, "spec": {
                "project": "default",
                "source": {"repoURL": url, "path": "web", "targetRevision": "main"},
                "destination": {"name": "{{name}}", "namespace": "shop"},
                "syncPolicy": {"automated": {}, "syncOptions": ["CreateNamespace=true"]},
            }},
        },
    });
    fleet.create(Kind::ApplicationSet, &set).await
}

/// Returns the template of a Job. The simulated cluster fails it if the image contains `bad`.
fn template(image: &str) -> Value {
    json!({"apiVersion": "batch/v1", "kind": "Job",
        "metadata": {"name": "smoke", "annotations": {"windlass.io/check": "smoke"}},
        "spec": {"template": {"spec": {"restartPolicy": "Never", "containers": [{"name": "main", "image": image}]}}}})
}

fn count_jobs(agent: &InProcessAgent) -> usize {
    agent.cluster.with(|cluster| cluster.iter().filter(|(key, _)| key.kind == "Job").count())
}

#[test]
fn a_failed_job_rolls_back_the_canary_and_a_fixed_test_releases_the_change() -> Result<()> {
    scenario(async {
        let fleet = InProcessFleet::start(Duration::from_millis(200)).await?;
        let agents = [fleet.join(1, "east", "https://east").await?, fleet.join(2, "west", "https://west").await?];
        let git = GitServer::temporary().await?;
        let repository = git.create("shop")?;
        let commit = |content: &str, image: &str| {
            let data = json!({"content": content});
            let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "web"}, "data": data});
            repository.write("web/web.yaml", &map.to_string())?;
            repository.write("web/smoke.yaml", &template(image).to_string())?;
            repository.commit_and_push(content).map(drop)
        };
        let reaches = async |expected: [&str; 2], message: &str| {
            wait_until(WAIT_DEADLINE, format!("{expected:?} and {message:?}"), async || {
                let content = |agent: &InProcessAgent| {
                    json::text(&agent.config_map("shop", "web").unwrap_or_default(), &["data", "content"]).to_owned()
                };
                let (found, state) = (agents.each_ref().map(content), fleet.node.replica.state());
                let reasons: Vec<String> = RolloutView::all(&state).map(|view| view.message().why).collect();
                ensure!(found == expected && reasons.iter().any(|it| it.contains(message)), "{found:?} {reasons:?}");
                Ok(Some(()))
            })
            .await
        };
        commit("one", "test:1")?;
        create_shop(&fleet, repository.url()).await?;
        reaches(["one", "one"], "").await?;
        commit("two", "bad:1")?;
        reaches(["one", "one"], "failed: Job has reached the specified backoff limit").await?;
        commit("two", "test:1")?;
        reaches(["two", "two"], "").await?;
        let [canary, other] = agents.each_ref().map(count_jobs);
        ensure!(canary > 0 && other == 0, "only the canary runs Jobs: {canary} and {other}");
        fleet.stop().await;
        Ok(())
    })
}
