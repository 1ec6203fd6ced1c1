//! Checks that each view of a change shows every edit.
//!
//! A view that compares manifests must show all edits. One that compares with the cluster must show those that change
//! the stored object.

use std::{collections::BTreeSet, process::Command};

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use windlass_test_support::Edit;
use windlass_tests::{Workdir, skip, workspace_root};

use super::{
    oracle::{Case, Commit, describe, named},
    repository::{Batch, documents},
    samples,
    server::text,
    tally::{Tally, until_none},
};
use crate::{
    airgap::{self, Centre},
    fleet::Hub,
};

/// Checks `plan` and `app diff --revision` for a branch with the edits.
pub(super) async fn check_branch(
    hub: &Hub,
    url: &str,
    branch: &str,
    (first, rest): (&[Batch<'_>], &[Batch<'_>]),
    tally: &mut Tally,
) -> Result<()> {
    let plan = run_diff(hub, &["plan", "--repo", url, "--revision", branch]).await?;
    check_shown("plan", &plan, cases(first).chain(cases(rest)), tally);
    for batch in rest {
        let diff = run_diff(hub, &["app", "diff", &batch.name, "--revision", branch]).await?;
        // As in Argo CD, this command does not compare Secrets.
        let compared = batch.cases.iter().copied().filter(|it| it.has_effect() && it.edit.before["kind"] != "Secret");
        check_shown("app diff --revision", &diff, compared, tally);
    }
    Ok(())
}

/// Checks `rollout diff`, the sync status, `app diff` and the web UI for Applications that wait for an approval.
pub(super) async fn check_waiting(
    hub: &Hub,
    (rollout, revision): (&str, &str),
    batches: &[Batch<'_>],
    tally: &mut Tally,
) -> Result<()> {
    check_shown("rollout diff", &run_diff(hub, &["rollout", "diff", rollout]).await?, cases(batches), tally);
    let synced = until_none(async || {
        let mut synced = Vec::new();
        for batch in batches {
            let status = hub.look.get("applications", "argocd", &batch.name).await?["status"].take();
            let resources = status["resources"].as_array().filter(|_| status["sync"]["revision"] == revision);
            let differing = resources.into_iter().flatten().filter(|it| it["status"] == "OutOfSync");
            let differing = BTreeSet::from_iter(differing.map(|it| text(&it["name"])));
            // Under `ignoreDifferences`, an edit that leaves the stored object as it is cannot be told from an ignored one.
            let edited = batch.cases.iter().filter(|case| case.has_effect() || !batch.has_ignore_rule);
            synced.extend(edited.filter(|case| !differing.contains(case.name.as_str())));
        }
        Ok(synced)
    });
    let synced = synced.await?.into_iter().map(|case: &Case| case.describe(Commit::Edited));
    tally.record("edits that are not OutOfSync", cases(batches).count(), synced);

    let mut resources = Vec::new();
    for batch in batches {
        let diff = run_diff(hub, &["app", "diff", &batch.name]).await?;
        check_shown("app diff", &diff, batch.cases.iter().copied().filter(|case| case.has_effect()), tally);
        let mut managed = hub.look.get("applications", "argocd", &format!("{}/managedresources", batch.name)).await?;
        resources.extend(serde_json::from_value::<Vec<Value>>(managed["items"].take())?);
    }
    if let Some(diff) = render_in_web_ui("sync", &json!(resources))? {
        check_shown("the web UI's diff", &diff, cases(batches).filter(|case| case.has_effect()), tally);
    }
    let pending = hub.look.get("rollouts", "argocd", &format!("{rollout}/diff")).await?;
    if let Some(diff) = render_in_web_ui("rollout", &pending)? {
        check_shown("the web UI's rollout diff", &diff, cases(batches), tally);
    }
    Ok(())
}

/// Checks `windlass-agent import --dry-run`. It compares manifests, so a simulated cluster is sufficient.
pub(super) async fn check_import(mut edits: Vec<Edit>, tally: &mut Tally) -> Result<()> {
    // The diff treats workloads like other kinds, and the simulation of hundreds of them is slow.
    edits.retain(|edit| edit.before["apiVersion"] != "apps/v1");
    let centre = Centre::start().await?;
    let name = |number: usize| format!("edit-{number}");
    let commit = |version: fn(&Edit) -> &Value| {
        let manifests = edits.iter().enumerate().map(|(number, edit)| named(version(edit), &name(number)));
        centre.repository.write("web/objects.yaml", &documents(manifests))?;
        centre.repository.commit_and_push("the objects")
    };
    let definitions = samples::parse(include_str!("definitions.yaml"))?.into_iter();
    let definitions = definitions.filter(|object| object["kind"] == "CustomResourceDefinition");
    centre.repository.write("web/definitions.yaml", &documents(definitions))?;
    let before = commit(|edit| &edit.before)?;
    let mut plant = centre.enrol("plant").await?;
    plant.start(&["--air-gapped", "--cluster", "embedded"]).await?;
    plant.import(&centre.export(&plant, "before", &before).await?.0, &[]).await?;
    centre.await_synced(&plant, &before).await?;
    let after = commit(|edit| &edit.after)?;
    let diff = plant.import(&centre.export(&plant, "after", &after).await?.0, &["--dry-run"]).await?;
    ensure!(!diff.contains("\n+apiVersion:"), "the dry run shows whole objects instead of their edits");

    let shown = shown_objects(&diff);
    let hidden = edits.iter().enumerate().filter(|(number, _)| !shown.contains(name(*number).as_str()));
    let hidden = hidden.map(|(number, edit)| describe(&name(number), edit));
    tally.record("edits that the dry run of an import hides", edits.len(), hidden);
    Ok(())
}

fn cases<'a>(batches: &'a [Batch<'_>]) -> impl Iterator<Item = &'a Case> {
    batches.iter().flat_map(|batch| batch.cases.iter().copied())
}

async fn run_diff(hub: &Hub, arguments: &[&str]) -> Result<String> {
    let (code, output) = hub.windlass(&[arguments, &["--exit-code=false"]].concat()).await?;
    ensure!(code == 0, "windlass {arguments:?} exited with {code}");
    Ok(output)
}

/// Returns the diff that a view of the web UI renders for a response, or `None` if Node.js is missing.
fn render_in_web_ui(view: &str, response: &Value) -> Result<Option<String>> {
    let folder = Workdir::new("web-diff")?;
    let file = folder.write("response.json", response.to_string())?;
    let script = workspace_root().join("tests/it/generated_edits/print-diff.mjs");
    let Ok(output) = Command::new("node").arg(script).args([view, airgap::text(&file)?]).output() else {
        skip::without_peer("Node.js is not installed");
        return Ok(None);
    };
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(Some(String::from_utf8(output.stdout)?))
}

fn check_shown<'a>(view: &str, diff: &str, cases: impl Iterator<Item = &'a Case>, tally: &mut Tally) {
    let (shown, cases) = (shown_objects(diff), Vec::from_iter(cases));
    let hidden = cases.iter().filter(|case| !shown.contains(case.name.as_str()));
    tally.record(&format!("edits that {view} hides"), cases.len(), hidden.map(|case| case.describe(Commit::Edited)));
}

/// Returns the names of the objects for which a diff has a changed line, other than one of Windlass's marks.
fn shown_objects(diff: &str) -> BTreeSet<&str> {
    let sections = diff.split("\n===== ").filter_map(|section| section.split_once('\n'));
    let is_change = |line: &str| line.starts_with(['+', '-']) && !line.contains(" windlass.io/");
    let changed = sections.filter(|(_, lines)| lines.lines().any(is_change));
    changed.filter_map(|(title, _)| title.split([' ', '/', ',']).find(|word| word.starts_with("edit-"))).collect()
}
