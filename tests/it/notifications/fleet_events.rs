//! Tests that a rollout over several clusters, a stuck rollback, a blocked deletion and a lost cluster each cause one
//! message.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use windlass_decide::rollouts::RolloutView;
use windlass_engine::Propagation;
use windlass_formats::json;
use windlass_hub_core::{
    ObjectKey,
    command::{Part, Write},
};
use windlass_model::resource::{DECISION_ANNOTATION, Kind, ROLLOUT_POLICY_ANNOTATION};
use windlass_tests::{GitServer, WAIT_DEADLINE, scenario, wait_until};

use super::{MockService, config_map};
use crate::embedded::InProcessFleet;

async fn edit(fleet: &InProcessFleet, key: ObjectKey, path: &[&str], value: Value) -> Result<()> {
    let mut object = fleet.node.replica.state().object(&key).context("the object does not exist")?.value();
    json::set(&mut object, path, value);
    fleet.write(Write::Replace { key, part: Part::Main, body: object.to_string(), sealed: None }).await
}

async fn approve(fleet: &InProcessFleet) -> Result<()> {
    let name = RolloutView::all(&fleet.node.replica.state()).last().context("there is no rollout")?.name.clone();
    let path = ["metadata", "annotations", DECISION_ANNOTATION];
    edit(fleet, ObjectKey { kind: Kind::Rollout, name }, &path, json!("approve")).await
}

/// Waits for the message with this number, and checks that it contains all `facts`.
async fn expect(mock: &MockService, number: usize, facts: &[&str]) -> Result<()> {
    let body = mock.until("/hook", number).await?.pop().context("no request")?.body;
    ensure!(facts.iter().all(|fact| body.contains(fact)), "{body} lacks one of {facts:?}");
    Ok(())
}

fn application_set(url: &str) -> Value {
    let elements = json!([{"name": "east"}, {"name": "west"}]);
    json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet",
        "metadata": {"name": "shop", "annotations": {"windlass.io/deletion-budget": "0", ROLLOUT_POLICY_ANNOTATION: "asked"}},
        "spec": {
            "generators": [{"list": {"elements": elements}}],
            "template": {"metadata": {"name": "{{name}}"}, "spec": {
                "project": "default", "source": {"repoURL": url, "path": "web", "targetRevision": "main"},
                "destination": {"name": "{{name}}", "namespace": "default"},
                "syncPolicy": {"automated": {}, "retry": {"limit": 1, "backoff": {"duration": "100ms"}}},
            }},
        },
    })
}

#[test]
fn each_fleet_event_is_one_message() -> Result<()> {
    scenario(async {
        let (poll, silence) = (Duration::from_millis(200), Duration::from_secs(4));
        let fleet =
            InProcessFleet::start_with(|config| (config.git_poll, config.agent_silence) = (poll, silence)).await?;
        let mock = MockService::start().await?;
        let triggers = "[on-approval-needed, on-rollout-succeeded, on-rollout-rolled-back, on-deletion-awaiting-approval, \
                        on-cluster-disconnected]";
        let settings = json!({
            "context": "argocdUrl: https://hub.example",
            "service.webhook.hook": format!("url: {}/hook", mock.url),
            "subscriptions": format!("- recipients: [hook]\n  triggers: {triggers}"),
        });
        fleet.create(Kind::ConfigMap, &config_map(&settings)).await?;
        let mut agents = [fleet.join(1, "east", "https://east").await?, fleet.join(2, "west", "https://west").await?];
        let git = GitServer::temporary().await?;
        let repository = git.create("shop")?;
        let commit = |name: &str| {
            let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}});
            repository.write(&format!("web/{name}.yaml"), &map.to_string())?;
            repository.commit_and_push(name).map(drop)
        };
        commit("one")?;
        // The policy comes first, because without one each Application may get its own Rollout.
        let spec = json!({"approval": true, "minReady": "0s"});
        // The deletion below must reach the deletion budget, and not wait for a rollout first.
        let metadata = json!({"name": "asked", "annotations": {"windlass.io/gate-deletions": "false"}});
        let policy =
            json!({"apiVersion": "windlass.io/v1alpha1", "kind": "RolloutPolicy", "metadata": metadata, "spec": spec});
        fleet.create(Kind::RolloutPolicy, &policy).await?;
        let set = ObjectKey::new(Kind::ApplicationSet, "argocd", "shop");
        fleet.create(Kind::ApplicationSet, &application_set(repository.url())).await?;
        expect(&mock, 1, &["on-approval-needed"]).await?;
        approve(&fleet).await?;
        expect(&mock, 2, &["on-rollout-succeeded"]).await?;

        commit("two")?;
        let link = "https://hub.example/rollouts/argocd/shop";
        expect(&mock, 3, &["on-approval-needed", link, "ConfigMap two: added in 2 Applications"]).await?;
        approve(&fleet).await?;
        expect(&mock, 4, &["on-rollout-succeeded", r#""clusters":2"#]).await?;

        agents
            .iter()
            .for_each(|agent| agent.cluster.with(|cluster| cluster.faults.reject("ConfigMap", "three", "over quota")));
        commit("three")?;
        expect(&mock, 5, &["on-approval-needed"]).await?;
        approve(&fleet).await?;
        expect(&mock, 6, &["on-rollout-rolled-back", "over quota"]).await?;

        agents[1].stop();
        expect(&mock, 7, &["on-cluster-disconnected", "west"]).await?;
        fleet.restart(&mut agents[1]);
        expect(&mock, 8, &["on-cluster-reconnected", "west"]).await?;

        edit(&fleet, set, &["spec", "generators"], json!([{"list": {"elements": [{"name": "east"}]}}])).await?;
        expect(&mock, 9, &["on-deletion-awaiting-approval", "windlass appset approve"]).await?;

        let north = fleet.join(3, "north", "https://north").await?;
        let is_connected =
            || fleet.node.replica.state().clusters().any(|(_, it)| it.name == "north" && it.session.is_some());
        wait_until(WAIT_DEADLINE, "the session of north", async || Ok(is_connected().then_some(()))).await?;
        north.stop();
        expect(&mock, 10, &["on-cluster-disconnected", "north"]).await?;
        fleet.write(Write::Delete { key: ObjectKey::new(Kind::Cluster, "", "north") }).await?;
        expect(&mock, 11, &["on-cluster-reconnected", "north", r#""removed":true"#]).await?;

        agents[1].stop();
        expect(&mock, 12, &["on-cluster-disconnected", "west"]).await?;
        edit(&fleet, ObjectKey::new(Kind::Cluster, "", "west"), &["spec", "airGapped"], json!(true)).await?;
        expect(&mock, 13, &["on-cluster-reconnected", "west", r#""airGapped":true"#]).await?;
        fleet.stop().await;
        Ok(())
    })
}

#[test]
fn a_stuck_rollback_needs_a_decision() -> Result<()> {
    scenario(async {
        let fleet = InProcessFleet::start_with(|config| config.git_poll = Duration::from_millis(200)).await?;
        let mock = MockService::start().await?;
        let settings = json!({
            "service.webhook.hook": format!("url: {}/hook", mock.url),
            "subscriptions": "[{recipients: [hook], triggers: [on-approval-needed, on-rollout-succeeded, on-decision-needed]}]",
        });
        fleet.create(Kind::ConfigMap, &config_map(&settings)).await?;
        let agents = [fleet.join(1, "east", "https://east").await?, fleet.join(2, "west", "https://west").await?];
        let git = GitServer::temporary().await?;
        let repository = git.create("shop")?;
        let commit = |value: &str| {
            let map =
                json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "one"}, "data": {"a": value}});
            repository.write("web/one.yaml", &map.to_string())?;
            repository.commit_and_push(value).map(drop)
        };
        commit("first")?;
        let spec = json!({"approval": true, "minReady": "0s", "deadline": "5s"});
        let policy = json!({"apiVersion": "windlass.io/v1alpha1", "kind": "RolloutPolicy", "metadata": {"name": "asked"}, "spec": spec});
        fleet.create(Kind::RolloutPolicy, &policy).await?;
        fleet.create(Kind::ApplicationSet, &application_set(repository.url())).await?;
        expect(&mock, 1, &["on-approval-needed"]).await?;
        approve(&fleet).await?;
        expect(&mock, 2, &["on-rollout-succeeded"]).await?;

        commit("second")?;
        expect(&mock, 3, &["on-approval-needed"]).await?;
        // Neither revision can be applied from now on.
        for agent in &agents {
            agent.cluster.with(|cluster| {
                let key = cluster.iter().map(|(key, _)| key.clone()).find(|key| key.name == "one");
                let deleted = key.map(|key| cluster.delete(&key, None, Propagation::Background));
                assert!(matches!(deleted, Some(Ok(_))));
                cluster.faults.reject("ConfigMap", "one", "over quota");
            });
        }
        approve(&fleet).await?;
        expect(&mock, 4, &["on-decision-needed", "after the rollback"]).await?;

        let state = fleet.node.replica.state();
        let key = ObjectKey::new(Kind::ConfigMap, state.control_namespace(), "argocd-notifications-cm");
        let later = json!("[{recipients: ['hook:later'], triggers: [on-decision-needed]}]");
        edit(&fleet, key, &["data", "subscriptions"], later).await?;
        expect(&mock, 5, &["on-decision-needed"]).await?;
        fleet.stop().await;
        Ok(())
    })
}
