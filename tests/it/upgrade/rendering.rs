//! Tests that an upgrade neither redeploys nor prunes an Application that renders differently afterwards.
//!
//! A remote base that changes while the hub is stopped stands in for a new renderer: the same commit gets other manifests.

use std::{os::unix::fs::symlink, path::Path};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use windlass_model::{
    application_status::ApplicationStatus,
    cluster_values::ValueProblem,
    resource::SKIP_RECONCILE_ANNOTATION,
    status::conditions::{COMPARISON_ERROR, RENDERING_CHANGED, SOURCE_WARNING},
};
use windlass_tests::{Binaries, GitRepo, Workdir, scenario};

use super::released_hub;
use crate::fleet::{AgentOptions, Fleet, Hub, automated, same};

/// Starts the released hub and agent through links in `folder`.
pub(super) async fn start(released: &Path, folder: &Workdir) -> Result<Fleet> {
    symlink(released, folder.join("windlass-hub"))?;
    symlink(released.with_file_name("windlass-agent"), folder.join("windlass-agent"))?;
    let options = AgentOptions { binary: Some(folder.join("windlass-agent")), ..AgentOptions::default() };
    Fleet::start_around(Hub::start_program(folder.join("windlass-hub")), ["east"], options).await
}

/// Starts the stopped hub with the current binary.
pub(super) async fn upgrade(fleet: &mut Fleet, folder: &Workdir) -> Result<()> {
    std::fs::remove_file(folder.join("windlass-hub"))?;
    symlink(Binaries::locate()?.path("windlass-hub")?, folder.join("windlass-hub"))?;
    fleet.hub.restart().await
}

/// Writes a kustomization with the ConfigMap `web`.
fn write_base(repository: &GitRepo, path: &str, mode: &str) -> Result<()> {
    let generator =
        json!({"name": "web", "literals": [format!("mode={mode}")], "options": {"disableNameSuffixHash": true}});
    repository.write(&format!("{path}/kustomization.yaml"), &json!({"configMapGenerator": [generator]}).to_string())
}

fn has_conditions(application: &Value, expected: &[&str]) -> Result<()> {
    let kinds = ApplicationStatus::of(application).conditions().map(|it| it.kind());
    let found: Vec<&str> = kinds.filter(|kind| *kind != SOURCE_WARNING).collect();
    ensure!(found == expected, "the conditions are {found:?}");
    Ok(())
}

async fn deploys(fleet: &Fleet, name: &str, (pointer, value): (&str, &str)) -> Result<()> {
    fleet.first()?.look.until("configmaps", name, "web", |it| same(it, pointer, value)).await?;
    let is_synced = |it: &Value| has_conditions(it, &[]).and_then(|()| same(it, "/status/sync/status", "Synced"));
    fleet.hub.until(name, is_synced).await.map(drop)
}

/// Waits until the hub and the agent have compared the newest commit, and checks that `mode` is still deployed.
async fn waits(fleet: &Fleet, name: &str, mode: Option<&str>) -> Result<()> {
    fleet.hub.until(name, |it| has_conditions(it, &[RENDERING_CHANGED])).await?;
    run(fleet, &["app", "get", name, "--refresh"]).await?;
    let is_waiting = |it: &Value| {
        has_conditions(it, &[RENDERING_CHANGED]).and_then(|()| same(it, "/status/sync/status", "OutOfSync"))
    };
    fleet.hub.until(name, is_waiting).await?;
    let live = fleet.first()?.look.find("configmaps", name, "web").await?;
    ensure!(live.as_ref().and_then(|it| it["data"]["mode"].as_str()) == mode, "{name} runs {live:?}");
    Ok(())
}

async fn run(fleet: &Fleet, arguments: &[&str]) -> Result<()> {
    let (code, printed) = fleet.hub.windlass(arguments).await?;
    ensure!(code == 0, "{arguments:?}: {printed}");
    Ok(())
}

async fn pause(fleet: &Fleet, name: &str, value: Value) -> Result<()> {
    fleet.hub.patch(name, &json!({"metadata": {"annotations": {SKIP_RECONCILE_ANNOTATION: value}}})).await
}

async fn rolls_back_only_to_the_deployed_manifests(fleet: &Fleet, name: &str) -> Result<()> {
    // A new denial makes the hub render the revision again.
    let (denial, rollback) = ("!https://git.example.com/other.git", ["app", "rollback", name, "0"]);
    run(fleet, &["proj", "add-source", "default", denial]).await?;
    let (code, printed) = fleet.hub.windlass(&rollback).await?;
    ensure!(code != 0 && printed.contains("gives other manifests"), "{printed}");
    run(fleet, &["proj", "remove-source", "default", denial]).await?;
    run(fleet, &rollback).await?;
    fleet.first()?.look.until("configmaps", name, "web", |it| same(it, OLD.0, OLD.1)).await.map(drop)
}

const OLD: (&str, &str) = ("/data/mode", "old");
const NEW: (&str, &str) = ("/data/mode", "new");
const LABELLED: (&str, &str) = ("/metadata/labels/by", "user");

#[test]
fn a_changed_rendering_waits_and_the_changes_of_users_are_deployed() -> Result<()> {
    let Some(released) = released_hub() else { return Ok(()) };
    scenario(async {
        let folder = Workdir::new("program")?;
        let mut fleet = start(&released, &folder).await?;
        let (shared, repository) = (fleet.repository("shared")?, fleet.repository("shop")?);
        let write_overlay = |name: &str, base: &str, labels: Value| {
            let overlay =
                json!({"resources": [format!("{}//{base}?ref=main", shared.url())], "labels": [{"pairs": labels}]});
            repository.write(&format!("{name}/kustomization.yaml"), &overlay.to_string())
        };
        write_base(&shared, "base", "old")?;
        shared.write("broken/kustomization.yaml", "unknownField: true")?;
        shared.commit_and_push("old")?;
        ["synced", "committed", "paused"].iter().try_for_each(|name| write_overlay(name, "base", json!({})))?;
        write_overlay("failing", "broken", json!({}))?;
        ["unaffected", "edited"].iter().try_for_each(|name| write_base(&repository, name, "old"))?;
        repository.commit_and_push("first")?;
        for name in ["synced", "committed", "paused", "unaffected", "edited"] {
            fleet.hub.apply(&fleet.application(name, &repository, name, automated(true, true))?).await?;
            deploys(&fleet, name, OLD).await?;
        }
        fleet.hub.apply(&fleet.application("failing", &repository, "failing", automated(true, true))?).await?;
        fleet.hub.until("failing", |it| has_conditions(it, &[COMPARISON_ERROR])).await?;
        // The hub records the failed commit after the condition, and before it completes a refresh.
        run(&fleet, &["app", "get", "failing", "--refresh"]).await?;
        pause(&fleet, "paused", json!("true")).await?;
        pause(&fleet, "edited", json!("true")).await?;

        fleet.hub.process.kill()?;
        ["base", "broken"].iter().try_for_each(|path| write_base(&shared, path, "new"))?;
        shared.commit_and_push("new")?;
        write_overlay("committed", "base", json!({"by": "user"}))?;
        write_base(&repository, "unaffected", "new")?;
        repository.commit_and_push("during the upgrade")?;
        upgrade(&mut fleet, &folder).await?;
        deploys(&fleet, "unaffected", NEW).await?;
        deploys(&fleet, "committed", LABELLED).await?;
        waits(&fleet, "synced", Some("old")).await?;

        // The checks of paused Applications follow, and a new leader ends no wait.
        fleet.hub.process.kill()?;
        fleet.hub.restart().await?;
        fleet
            .hub
            .patch("edited", &json!({"spec": {"source": {"kustomize": {"commonLabels": {"by": "user"}}}}}))
            .await?;
        pause(&fleet, "edited", Value::Null).await?;
        pause(&fleet, "paused", Value::Null).await?;
        deploys(&fleet, "edited", LABELLED).await?;
        for (name, mode) in [("synced", Some("old")), ("paused", Some("old")), ("failing", None)] {
            waits(&fleet, name, mode).await?;
        }

        write_overlay("paused", "base", json!({"by": "user"}))?;
        repository.commit_and_push("after the upgrade")?;
        deploys(&fleet, "paused", LABELLED).await?;
        for name in ["synced", "failing"] {
            run(&fleet, &["app", "sync", name]).await?;
            deploys(&fleet, name, NEW).await?;
        }
        rolls_back_only_to_the_deployed_manifests(&fleet, "synced").await
    })
}

#[test]
fn a_failure_that_a_user_ends_after_the_upgrade_leaves_no_wait() -> Result<()> {
    let Some(released) = released_hub() else { return Ok(()) };
    scenario(async {
        let folder = Workdir::new("program")?;
        let mut fleet = start(&released, &folder).await?;
        let values = |data: &str| {
            format!(
                "---\n{{apiVersion: v1, kind: Namespace, metadata: {{name: windlass-system}}}}\n---\n\
                 {{apiVersion: v1, kind: ConfigMap, metadata: {{name: windlass-values, namespace: windlass-system}}, data: {data}}}"
            )
        };
        run(&fleet, &["cluster", "set", "east", "--publish-values"]).await?;
        fleet.first()?.plane.apply(&values("{OTHER: a}")).await?;
        let repository = fleet.repository("charts")?;
        repository.write("late/Chart.yaml", "{apiVersion: v2, name: shop, version: 1.0.0}")?;
        let template =
            "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: web}\ndata:\n  mode: {{ quote .Values.mode }}\n";
        repository.write("late/templates/a.yaml", template)?;
        repository.commit_and_push("first")?;
        let mut application = fleet.application("late", &repository, "late", automated(true, true))?;
        application["spec"]["source"]["clusterValues"] =
            json!({"helm": [{"key": "LATE:boolean", "parameter": "mode"}]});
        fleet.hub.apply(&application).await?;
        let missing = ValueProblem::MissingKey.to_string();
        let is_missing = |it: &Value| ApplicationStatus::of(it).conditions().any(|it| it.message().contains(&missing));
        fleet.hub.until("late", |it| is_missing(it).then_some(()).context("the missing key")).await?;

        fleet.hub.process.kill()?;
        upgrade(&mut fleet, &folder).await?;
        run(&fleet, &["app", "get", "late", "--hard-refresh"]).await?;
        fleet.first()?.plane.apply(&values("{LATE: 'false'}")).await?;
        deploys(&fleet, "late", ("/data/mode", "false")).await
    })
}
