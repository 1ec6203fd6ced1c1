//! Tests that the commands and routes on which pipelines rely report no deployment that has not happened.

use std::fs;

use anyhow::{Result, ensure};
use reqwest::Method;
use serde_json::json;
use windlass_chaos::cluster::{
    fleet::{APPLICATIONS, Delivery, Site},
    group::Group,
};
use windlass_tests::{WAIT_DEADLINE, scenario, wait_until};

use crate::{backup::run, fleet::group};

/// Runs the CLI, checks its exit code, and returns all that it has printed.
fn windlass(group: &Group, line: &str, code: i32) -> Result<String> {
    let arguments: Vec<&str> = line.split(' ').collect();
    let ended = tokio::task::block_in_place(|| run("windlass", &group.data(0).join("admin.kubeconfig"), &arguments))?;
    ensure!(ended.code == code, "{line}: {ended:?}");
    Ok(ended.out + &ended.err)
}

#[test]
fn no_wait_succeeds_for_a_commit_that_is_unsynced_broken_or_unread() -> Result<()> {
    scenario(async {
        let group = group(1).await?;
        let (site, delivery) = (Site::join(&group, "east").await?, Delivery::new(&group, "green")?);
        let repository = group.folder().join("repository");
        let source =
            |revision: &str| json!({"repoURL": format!("file://{}", repository.display()), "targetRevision": revision});
        let (mut files, mut values) = (source("HEAD"), source("main"));
        (files["path"], values["ref"]) = (json!("."), json!("values"));
        let spec = json!({"project": "default", "sources": [files, values], "destination": {"name": "east", "namespace": "default"}});
        let application = json!({"metadata": {"name": "shop"}, "spec": spec});
        group.request_until_accepted(Method::POST, APPLICATIONS, Some(&application)).await?;
        windlass(&group, "app sync shop --timeout 120", 0)?;

        delivery
            .add_manifest("more", &json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "more"}}))?;
        delivery.commit("blue")?;
        wait_until(WAIT_DEADLINE, "the cause", async || {
            ensure!(windlass(&group, "rollout watch shop --timeout 2", 1)?.contains("ManualSync"));
            Ok(Some(()))
        })
        .await?;
        windlass(&group, "app wait shop --health --timeout 1", 1)?;
        windlass(&group, "app sync shop --timeout 120", 0)?;
        windlass(&group, "rollout watch shop --timeout 120", 0)?;
        windlass(&group, "app wait shop --health --timeout 120", 0)?;

        fs::write(repository.join("more.yaml"), "kind: [")?;
        delivery.commit("red")?;
        windlass(&group, "rollout watch shop --timeout 120", 1)?;
        let refused = group.api().send(0, Method::GET, "/api/v1/applications/shop/manifests", None).await;
        ensure!(format!("{refused:?}").contains("more.yaml"), "{refused:?}");
        site.stop().await
    })
}
