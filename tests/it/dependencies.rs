//! Tests `windlass.io/depends-on` against a real API server. The operator has a LoadBalancer Service for each version, so
//! it becomes healthy only when the test gives that Service an address.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use windlass_model::{
    resource::{RESOURCES_FINALIZER, ROLLOUT_POLICY_ANNOTATION},
    status::conditions::{DELETION_ERROR, DEPENDENCY_ERROR, SYNC_PENDING},
};
use windlass_protocol::dependencies::DEPENDS_ON_ANNOTATION;
use windlass_tests::{GitRepo, scenario};

use crate::{
    fleet::{Fleet, automated, same},
    rollbacks::until_phase,
};

fn write_operator(repository: &GitRepo, version: &str) -> Result<()> {
    let spec = json!({"type": "LoadBalancer", "ports": [{"port": 80}]});
    let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": version}, "spec": spec});
    repository.write("operator/service.json", &service.to_string())
}

fn write_shop(repository: &GitRepo, version: &str) -> Result<()> {
    let map =
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "shop"}, "data": {"version": version}});
    repository.write("shop/settings.json", &map.to_string())
}

fn commit_both(repository: &GitRepo, version: &str) -> Result<String> {
    write_operator(repository, version)?;
    write_shop(repository, version)?;
    repository.commit_and_push(version)
}

async fn create(fleet: &Fleet, repository: &GitRepo, name: &str, annotations: Value) -> Result<()> {
    let mut application = fleet.application(name, repository, name, automated(true, true))?;
    application["metadata"]["labels"] = json!({"role": name});
    application["metadata"]["annotations"] = annotations;
    application["metadata"]["finalizers"] = json!([RESOURCES_FINALIZER]);
    fleet.hub.apply(&application).await
}

async fn make_operator_healthy(fleet: &Fleet, version: &str) -> Result<()> {
    let site = fleet.first()?;
    site.look.until("services", "operator", version, |_| Ok(())).await?;
    let patch = json!({"status": {"loadBalancer": {"ingress": [{"ip": "127.0.0.1"}]}}}).to_string();
    let arguments =
        ["-n", "operator", "patch", "service", version, "--subresource=status", "--type=merge", "-p", &patch];
    site.plane.kubectl(&arguments).await.map(drop)
}

async fn until_shop_runs(fleet: &Fleet, version: &str) -> Result<()> {
    fleet.first()?.look.until("configmaps", "shop", "shop", |map| same(map, "/data/version", version)).await.map(drop)
}

/// Waits until an Application has a condition of this type whose message contains `text`.
async fn until_condition(fleet: &Fleet, name: &str, kind: &str, text: &str) -> Result<()> {
    let check = |application: &Value| {
        let mut conditions = application["status"]["conditions"].as_array().into_iter().flatten();
        ensure!(
            conditions.any(|it| it["type"] == kind && it["message"].to_string().contains(text)),
            "no {kind}: {text}"
        );
        Ok(())
    };
    fleet.hub.until(name, check).await.map(drop)
}

async fn printed(fleet: &Fleet, arguments: &[&str], expected: &str) -> Result<()> {
    let (_, printed) = fleet.hub.windlass(arguments).await?;
    println!("$ windlass {}\n{printed}", arguments.join(" "));
    ensure!(printed.contains(expected), "no {expected:?} in {printed}");
    Ok(())
}

#[test]
fn applications_are_synced_and_deleted_in_the_order_of_their_dependencies() -> Result<()> {
    scenario(async {
        let mut fleet = Fleet::start(["east"]).await?;
        let repository = fleet.repository("fleet")?;
        let first = commit_both(&repository, "one")?;
        create(&fleet, &repository, "shop", json!({DEPENDS_ON_ANNOTATION: "role=operator"})).await?;
        until_condition(&fleet, "shop", DEPENDENCY_ERROR, "role=operator").await?;
        create(&fleet, &repository, "operator", json!({})).await?;
        until_condition(&fleet, "shop", SYNC_PENDING, "argocd/operator is Progressing").await?;
        ensure!(fleet.first()?.look.find("configmaps", "shop", "shop").await?.is_none(), "shop did not wait");

        // The agent continues without a hub.
        fleet.hub.process.kill()?;
        make_operator_healthy(&fleet, "one").await?;
        until_shop_runs(&fleet, "one").await?;
        fleet.hub.restart().await?;
        fleet.hub.settled("shop", &first).await?;

        // While the next commit waits, self-heal restores the previous one.
        let second = commit_both(&repository, "two")?;
        until_condition(&fleet, "shop", SYNC_PENDING, "argocd/operator is Progressing").await?;
        let drift = json!({"data": {"version": "drift"}}).to_string();
        fleet.first()?.plane.kubectl(&["-n", "shop", "patch", "configmap", "shop", "-p", &drift]).await?;
        until_shop_runs(&fleet, "one").await?;
        printed(&fleet, &["app", "get", "shop"], "DEPENDENCY").await?;
        printed(&fleet, &["rollout", "explain", "shop"], "waiting for dependencies: argocd/operator").await?;
        make_operator_healthy(&fleet, "two").await?;
        fleet.hub.settled("shop", &second).await?;

        // The operator stays on its bundle, which the hub must first find to be unchanged by the commit.
        write_shop(&repository, "three")?;
        repository.commit_and_push("three")?;
        until_shop_runs(&fleet, "three").await?;

        let delete = ["-n", "argocd", "delete", "--wait=false", "application"];
        fleet.hub.kubectl.run(&[&delete[..], &["operator"]].concat()).await?;
        until_condition(&fleet, "operator", DELETION_ERROR, "argocd/shop").await?;
        same(
            &fleet.first()?.look.get("services", "operator", "two").await?,
            "/metadata/deletionTimestamp",
            Value::Null,
        )?;
        fleet.hub.kubectl.run(&[&delete[..], &["shop"]].concat()).await?;
        fleet.first()?.look.until_gone("services", "operator", "two").await?;
        ensure!(fleet.first()?.look.find("configmaps", "shop", "shop").await?.is_none(), "shop was deleted last");
        fleet.hub.look.until_gone("applications", "argocd", "operator").await
    })
}

#[test]
fn a_rollback_of_the_dependency_stops_the_rollout_of_the_dependant() -> Result<()> {
    scenario(async {
        let fleet = Fleet::start(["east"]).await?;
        let repository = fleet.repository("fleet")?;
        commit_both(&repository, "one")?;
        let (metadata, spec) = (json!({"name": "careful", "namespace": "argocd"}), json!({"minReady": "0s"}));
        let policy =
            json!({"apiVersion": "windlass.io/v1alpha1", "kind": "RolloutPolicy", "metadata": metadata, "spec": spec});
        fleet.hub.apply(&policy).await?;
        create(&fleet, &repository, "operator", json!({ROLLOUT_POLICY_ANNOTATION: "careful"})).await?;
        let annotations = json!({ROLLOUT_POLICY_ANNOTATION: "careful", DEPENDS_ON_ANNOTATION: "operator"});
        create(&fleet, &repository, "shop", annotations).await?;
        make_operator_healthy(&fleet, "one").await?;
        until_phase(&fleet, "Succeeded", 2).await?;

        commit_both(&repository, "two")?;
        until_condition(&fleet, "shop", SYNC_PENDING, "argocd/operator is Progressing").await?;
        let (code, output) = fleet.hub.windlass(&["rollout", "rollback", "operator"]).await?;
        ensure!(code == 0, "{output}");
        make_operator_healthy(&fleet, "one").await?;
        until_condition(&fleet, "shop", SYNC_PENDING, "argocd/operator does not run the required revision").await?;
        until_phase(&fleet, "Degraded", 1).await?;
        printed(&fleet, &["rollout", "explain", "shop"], "the dependency argocd/operator was rolled back").await?;
        same(
            &fleet.hub.look.get("applications", "argocd", "shop").await?,
            "/status/dependencies/0/state",
            "RolledBack",
        )?;
        same(&fleet.first()?.look.get("configmaps", "shop", "shop").await?, "/data/version", "one")?;

        // A fix of the operator alone lets the stopped rollout finish. It must undo all that the user rolled back, which
        // includes the removal of the first Service.
        write_operator(&repository, "one")?;
        repository.git(&["mv", "operator/service.json", "operator/first.json"])?;
        write_operator(&repository, "three")?;
        repository.commit_and_push("fix")?;
        make_operator_healthy(&fleet, "three").await?;
        until_phase(&fleet, "Succeeded", 4).await?;
        until_shop_runs(&fleet, "two").await
    })
}
