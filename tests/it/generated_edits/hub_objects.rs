//! Plays the edits of the hub's own objects: as the children of a parent, and as the templates of ApplicationSets.
//!
//! The oracle is a plain server-side apply to the hub's API.

use anyhow::Result;
use serde_json::{Value, json};

use super::{
    oracle::{self, Case, Commit},
    repository::{Batch, settle},
    samples,
    server::Server,
    tally::{Tally, until_none},
};
use crate::fleet::Fleet;

/// The number of children of each parent.
const BATCH_SIZE: usize = 100;

pub(super) async fn check(tally: &mut Tally) -> Result<()> {
    let fleet = Fleet::start([]).await?;
    let hub = Server { client: fleet.hub.client(), namespace: "argocd" };
    let settings = json!({"windlass.trustedProjects": "default", "windlass.waitForChildren": "none"});
    hub.set_up(&json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "argocd-cm"}, "data": settings}))
        .await?;
    let cases = oracle::play(&hub, samples::of_hub(fleet.git.url())?).await?;
    check_children(&fleet, &hub, &Vec::from_iter(&cases), tally).await?;

    let generated =
        Vec::from_iter(cases.iter().filter(|it| it.edit.before["kind"] == "Application").map(Case::generated));
    check_templates(&hub, &Vec::from_iter(&generated), tally).await
}

async fn check_children(fleet: &Fleet, hub: &Server, cases: &[&Case], tally: &mut Tally) -> Result<()> {
    let (repository, parents) = (fleet.repository("children")?, Batch::split("parent", cases, BATCH_SIZE));
    let destination = json!({"server": "https://kubernetes.default.svc", "namespace": "argocd"});
    let mut cases = cases.to_vec();
    for step in [
        (Commit::Created, "children that are created differently"),
        (Commit::Edited, "lost edits of children"),
        (Commit::Reverted, "lost edits of children"),
    ] {
        parents.iter().try_for_each(|parent| parent.write(&repository, step.0))?;
        let revision = repository.commit_and_push(step.1)?;
        for parent in parents.iter().filter(|_| step.0 == Commit::Created) {
            hub.set_up(&parent.application(&repository, "default", &destination)).await?;
        }
        settle(&fleet.hub, &parents, (step.0, &revision), tally).await?;
        cases = oracle::check_arrival(hub, &cases, step, tally).await?;
    }
    let drifted = oracle::edit_manually(hub, &cases).await?;
    oracle::check_healing(hub, &drifted, "manual edits of children that are not healed", tally).await
}

async fn check_templates(hub: &Server, cases: &[&Case], tally: &mut Tally) -> Result<()> {
    let mut cases = cases.to_vec();
    for step in [
        (Commit::Created, "Applications that are generated differently"),
        (Commit::Edited, "lost edits of templates"),
        (Commit::Reverted, "lost edits of templates"),
    ] {
        for case in &cases {
            hub.set_up(&application_set(&case.manifest(step.0))).await?;
        }
        until_none(async || oracle::differences(hub, &cases, step.0).await).await?;
        cases = oracle::check_arrival(hub, &cases, step, tally).await?;
    }
    let drifted = oracle::edit_manually(hub, &cases).await?;
    oracle::check_healing(hub, &drifted, "manual edits of generated Applications that are not healed", tally).await
}

/// Returns an ApplicationSet that generates exactly this Application, without a finalizer or a deletion safeguard.
fn application_set(application: &Value) -> Value {
    let annotations = json!({"windlass.io/deletion-budget": "unlimited", "windlass.io/undelete-hold": "0s"});
    json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet",
        "metadata": {"name": application["metadata"]["name"], "annotations": annotations},
        "spec": {
            "generators": [{"list": {"elements": [{"unused": "value"}]}}],
            "syncPolicy": {"preserveResourcesOnDeletion": true},
            "template": {"metadata": application["metadata"], "spec": application["spec"]},
        },
    })
}
