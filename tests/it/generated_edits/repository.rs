//! The Applications that deploy the cases, and their files in Git.

use anyhow::Result;
use serde_json::{Value, json};
use windlass_tests::GitRepo;

use super::{
    oracle::{Case, Commit},
    server::text,
    tally::{Tally, until_none},
};
use crate::fleet::Hub;

/// An Application with the cases in its directory.
pub(super) struct Batch<'a> {
    pub(super) name: String,
    pub(super) cases: Vec<&'a Case>,
    pub(super) has_ignore_rule: bool,
}

impl<'a> Batch<'a> {
    /// Returns Applications with at most `size` cases each.
    pub(super) fn split(prefix: &str, cases: &[&'a Case], size: usize) -> Vec<Self> {
        let batch = |(number, cases): (usize, &[&'a Case])| Self {
            name: format!("{prefix}-{number}"),
            cases: cases.to_vec(),
            has_ignore_rule: number % 2 == 0,
        };
        cases.chunks(size).enumerate().map(batch).collect()
    }

    pub(super) fn write(&self, repository: &GitRepo, commit: Commit) -> Result<()> {
        let manifests = self.cases.iter().map(|case| case.manifest(commit));
        repository.write(&format!("{}/objects.yaml", self.name), &documents(manifests))
    }

    pub(super) fn application(&self, repository: &GitRepo, project: &str, destination: &Value) -> Value {
        json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "Application", "metadata": {"name": self.name},
            "spec": {
                "project": project, "destination": destination,
                "source": {"repoURL": repository.url(), "path": self.name, "targetRevision": "main"},
                "syncPolicy": {"automated": {"selfHeal": true}},
            },
        })
    }
}

pub(super) fn documents(manifests: impl Iterator<Item = Value>) -> String {
    manifests.map(|manifest| format!("---\n{manifest}\n")).collect()
}

/// Waits until the Applications are as Synced as they can be at a revision, and records those that never are.
pub(super) async fn settle(
    hub: &Hub,
    batches: &[Batch<'_>],
    (commit, revision): (Commit, &str),
    tally: &mut Tally,
) -> Result<()> {
    let unsettled = until_none(async || {
        let mut unsettled = Vec::new();
        for batch in batches {
            let status = hub.look.get("applications", "argocd", &batch.name).await?["status"].take();
            let (sync, operation) = (&status["sync"], &status["operationState"]);
            let resources = status["resources"].as_array().into_iter().flatten();
            let (mut names, mut is_synced) = (String::new(), sync["status"] == "Synced");
            for name in resources.filter(|it| it["status"] != "Synced").map(|it| text(&it["name"])) {
                match batch.cases.iter().find(|case| case.name == name) {
                    Some(case) if case.stays_out_of_sync(commit) => is_synced = true,
                    case => names += &format!("\n  {}", case.map_or_else(|| name.to_owned(), |it| it.describe(commit))),
                }
            }
            if sync["revision"] != revision || !is_synced || !names.is_empty() || operation["phase"] == "Running" {
                unsettled.push(format!("{}: {names}; {} {}", batch.name, operation["message"], status["conditions"]));
            }
        }
        Ok(unsettled)
    });
    tally.record("Applications that stay OutOfSync", batches.len(), unsettled.await?);
    Ok(())
}
