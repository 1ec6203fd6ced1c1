//! Tests that nothing is deployed to a Cluster while it has the annotation `argocd.argoproj.io/skip-reconcile`, or to
//! a frozen Application.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use windlass_hub_core::{
    ObjectKey,
    command::{Part, Write},
    freeze::{Freeze, FreezeCommand, FreezeReach},
};
use windlass_model::resource::{Kind, ROLLOUT_POLICY_ANNOTATION, SKIP_RECONCILE_ANNOTATION};
use windlass_tests::{GitRepo, GitServer, WAIT_DEADLINE, scenario, wait_until};

use crate::embedded::{InProcessAgent, InProcessFleet};

/// Commits a ConfigMap. Its misspelled annotation must produce a warning and nothing else.
fn commit(repository: &GitRepo, content: &str) -> Result<String> {
    let metadata = json!({"name": "web", "annotations": {"argocd.argoproj.io/syncwave": "1"}});
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"content": content}});
    repository.write("web.yaml", &map.to_string())?;
    repository.commit_and_push(content)
}

/// Returns an Application that deploys to the namespace of its own name.
fn application(name: &str, cluster: &str, repository: &GitRepo) -> Value {
    json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "Application", "metadata": {"name": name},
        "spec": {
            "project": "default", "source": {"repoURL": repository.url(), "path": ".", "targetRevision": "main"},
            "destination": {"name": cluster, "namespace": name},
            "syncPolicy": {"automated": {"selfHeal": true}, "syncOptions": ["CreateNamespace=true"]},
        },
    })
}

async fn set_paused(fleet: &InProcessFleet, is_paused: bool) -> Result<()> {
    let key = ObjectKey::new(Kind::Cluster, "", "east");
    let mut cluster = fleet.node.replica.state().object(&key).context("the Cluster")?.value();
    cluster["metadata"]["annotations"] = json!({SKIP_RECONCILE_ANNOTATION: is_paused.to_string()});
    fleet.write(Write::Replace { key, part: Part::Main, body: cluster.to_string(), sealed: None }).await
}

fn content(agent: &InProcessAgent, namespace: &str) -> Value {
    agent.config_map(namespace, "web").map(|map| map["data"]["content"].clone()).unwrap_or_default()
}

async fn deployed(agent: &InProcessAgent, namespace: &str, expected: &str) -> Result<()> {
    let check = async || Ok((content(agent, namespace) == expected).then_some(()));
    wait_until(WAIT_DEADLINE, format!("{expected} in {namespace}"), check).await
}

async fn status_contains(fleet: &InProcessFleet, name: &str, fragment: &str) -> Result<Value> {
    let check = |application: &Value| {
        ensure!(application["status"].to_string().contains(fragment), "no {fragment}");
        Ok(())
    };
    fleet.until(name, check).await
}

#[test]
fn a_paused_cluster_is_not_deployed_to_until_it_is_resumed() -> Result<()> {
    scenario(async {
        let fleet = InProcessFleet::start(Duration::from_millis(200)).await?;
        let git = GitServer::temporary().await?;
        let repository = git.create("web")?;
        let first = commit(&repository, "one")?;
        let east = fleet.join(1, "east", "https://east.example.com").await?;
        let west = fleet.join(2, "west", "https://west.example.com").await?;
        fleet.create(Kind::Application, &application("old", "east", &repository)).await?;
        fleet.create(Kind::Application, &application("twin", "west", &repository)).await?;
        status_contains(&fleet, "old", "\"Succeeded\"").await?;
        status_contains(&fleet, "old", "argocd.argoproj.io/sync-wave").await?;

        set_paused(&fleet, true).await?;
        fleet.create(Kind::Application, &application("new", "east", &repository)).await?;
        status_contains(&fleet, "new", &first).await?;
        // The Application on the other cluster shows that the commit has been planned and delivered.
        commit(&repository, "two")?;
        deployed(&west, "twin", "two").await?;
        fleet.change("old", |application| application["operation"] = json!({"sync": {}})).await?;
        let old = status_contains(&fleet, "old", "cluster east is paused").await?;
        ensure!(old["status"]["sync"]["revision"] == first.as_str(), "{}", old["status"]);
        ensure!(content(&east, "old") == "one" && content(&east, "new").is_null(), "deployed to a paused cluster");

        set_paused(&fleet, false).await?;
        deployed(&east, "old", "two").await?;
        deployed(&east, "new", "two").await?;
        fleet.stop().await;
        Ok(())
    })
}

#[test]
fn a_paused_first_step_keeps_a_commit_from_the_later_steps() -> Result<()> {
    scenario(async {
        let fleet = InProcessFleet::start(Duration::from_millis(200)).await?;
        let git = GitServer::temporary().await?;
        let repository = git.create("web")?;
        let first = commit(&repository, "one")?;
        let east = fleet.join(1, "east", "https://east.example.com").await?;
        let west = fleet.join(2, "west", "https://west.example.com").await?;
        let steps = json!([{"name": "trial", "applications": {"matchLabels": {"name": "trial"}}}, {"name": "rest"}]);
        let policy = json!({
            "apiVersion": "windlass.io/v1alpha1", "kind": "RolloutPolicy", "metadata": {"name": "careful"},
            "spec": {"minReady": "0s", "steps": steps},
        });
        fleet.create(Kind::RolloutPolicy, &policy).await?;
        let project = json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "AppProject",
            "metadata": {"name": "gated", "annotations": {ROLLOUT_POLICY_ANNOTATION: "careful"}},
            "spec": {
                "sourceRepos": ["*"], "destinations": [{"server": "*", "namespace": "*"}],
                "clusterResourceWhitelist": [{"group": "*", "kind": "*"}],
            },
        });
        fleet.create(Kind::AppProject, &project).await?;
        for (name, cluster) in [("trial", "east"), ("rest", "west")] {
            let mut application = application(name, cluster, &repository);
            application["metadata"]["labels"] = json!({"name": name});
            application["spec"]["project"] = json!("gated");
            fleet.create(Kind::Application, &application).await?;
        }
        deployed(&east, "trial", "one").await?;
        deployed(&west, "rest", "one").await?;

        set_paused(&fleet, true).await?;
        commit(&repository, "two")?;
        wait_until(WAIT_DEADLINE, "a rollout that waits for the paused cluster", async || {
            let state = fleet.node.replica.state();
            let mut statuses = state.objects(Kind::Rollout, None).map(|(_, record)| record.value()["status"].take());
            Ok(statuses.find(|status| status["waitingFor"] == "Verification" && status["stepName"] == "trial"))
        })
        .await?;
        let trial = fleet.until("trial", |_| Ok(())).await?;
        ensure!(trial["status"]["sync"]["revision"] == first.as_str(), "{}", trial["status"]);
        ensure!(content(&west, "rest") == "one", "the commit skipped the paused step");

        set_paused(&fleet, false).await?;
        deployed(&east, "trial", "two").await?;
        deployed(&west, "rest", "two").await?;
        fleet.stop().await;
        Ok(())
    })
}

#[test]
fn a_frozen_application_gets_a_commit_when_the_freeze_ends() -> Result<()> {
    scenario(async {
        let fleet = InProcessFleet::start(Duration::from_millis(200)).await?;
        let git = GitServer::temporary().await?;
        let repository = git.create("web")?;
        commit(&repository, "one")?;
        let east = fleet.join(1, "east", "https://east.example.com").await?;
        let mut frozen = application("frozen", "east", &repository);
        frozen["metadata"]["labels"] = json!({"sale": "yes"});
        fleet.create(Kind::Application, &frozen).await?;
        fleet.create(Kind::Application, &application("twin", "east", &repository)).await?;
        deployed(&east, "frozen", "one").await?;

        let (replica, id) = (&fleet.node.replica, "f1".to_owned());
        let reach = FreezeReach { is_everywhere: true, ..FreezeReach::default() };
        let freeze = Freeze { reason: "sale".to_owned(), selector: "sale".to_owned(), reach, ..Freeze::default() };
        replica.propose("user:admin", "", Vec::new(), FreezeCommand::begin(id.clone(), freeze).into()).await?;
        let is_confirmed = async || {
            let views = windlass_decide::rollouts::freezes::views(&replica.state(), |_| true);
            Ok(views.first().filter(|view| view.unconfirmed.is_empty()).map(drop))
        };
        wait_until(WAIT_DEADLINE, "the agent's confirmation", is_confirmed).await?;
        let second = commit(&repository, "two")?;
        deployed(&east, "twin", "two").await?;
        status_contains(&fleet, "frozen", &second).await?;
        status_contains(&fleet, "frozen", "OutOfSync").await?;
        ensure!(content(&east, "frozen") == "one", "deployed during a freeze");

        replica.propose("user:admin", "", Vec::new(), FreezeCommand::End { id }.into()).await?;
        deployed(&east, "frozen", "two").await?;
        fleet.stop().await;
        Ok(())
    })
}
