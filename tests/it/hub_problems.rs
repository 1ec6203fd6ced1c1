//! Tests that real hubs report their problems, hand over because of them, and limit the size of ApplicationSets.

use std::{
    fs,
    os::unix::fs::{PermissionsExt as _, symlink},
};

use anyhow::{Result, ensure};
use reqwest::Method;
use serde_json::{Value, json};
use windlass_chaos::cluster::group::Group;
use windlass_tests::{WAIT_DEADLINE, scenario, wait_until};

use crate::{
    backup::{run, text},
    fleet::group,
};

const CLUSTERS: &str = "/apis/windlass.io/v1alpha1/clusters";
const ARGO: &str = "/apis/argoproj.io/v1alpha1/namespaces/argocd";

/// Checks that both surviving hubs report the lost majority, although the follower still gets heartbeats from the
/// leader.
#[test]
fn a_leader_and_its_last_follower_report_the_lost_majority() -> Result<()> {
    scenario(async {
        let mut group = group(4).await?;
        let kubeconfig = group.data(0).join("admin.kubeconfig");
        let cluster =
            json!({"apiVersion": "windlass.io/v1alpha1", "kind": "Cluster", "metadata": {"name": "edge"}, "spec": {}});
        group.request_until_accepted(Method::POST, CLUSTERS, Some(&cluster)).await?;
        let leader = group.leader_other_than(None, WAIT_DEADLINE).await?;
        // Keep the first hub, because the kubeconfig points to it.
        let lost: Vec<usize> = (1..4).filter(|hub| *hub != leader).take(2).collect();
        for hub in &lost {
            group.kill(*hub)?;
        }
        for hub in (0..4).filter(|hub| !lost.contains(hub)) {
            wait_until(WAIT_DEADLINE, "a hub that reports the lost majority", async || {
                let status = group.api().status(hub).await?;
                Ok((status["problems"][0]["reason"] == "MajorityLost").then_some(()))
            })
            .await?;
            ensure!(group.api().ready(hub).await.is_err(), "hub {hub} is ready without a majority");
            let list = group.api().get(hub, &format!("{CLUSTERS}?resourceVersion=0")).await?;
            ensure!(list["items"][0]["status"]["stale"] == true, "{list}");
            let list = group.api().get(hub, "/api/v1/clusters").await?;
            ensure!(list.to_string().contains("may be outdated"), "{list}");
        }
        run("windlass", &kubeconfig, &["hub", "status"])?.expect_failure(&["majority", "windlass-hub recover"])?;
        let listed = run("windlass", &kubeconfig, &["cluster", "list"])?.expect_success()?;
        ensure!(listed.contains("Pending (stale)"), "{listed}");
        run("windlass", &kubeconfig, &["admin", "backup", text(&group.folder().join("survivor.backup"))?])?
            .expect_success()?;

        group.restart(lost[0])?;
        group.ready(0).await?;
        wait_until(WAIT_DEADLINE, "a Cluster that is no longer stale", async || {
            let cluster = group.api().get(0, &format!("{CLUSTERS}/edge")).await?;
            Ok(cluster["status"].get("stale").is_none().then_some(()))
        })
        .await
    })
}

#[test]
fn a_leader_without_disk_space_hands_over_and_strict_status_names_each_unfit_hub() -> Result<()> {
    scenario(async {
        let mut group = group(3).await?;
        let kubeconfig = group.data(0).join("admin.kubeconfig");
        let strict = || run("windlass", &kubeconfig, &["hub", "status", "--strict"]);
        let wait_until_fit = async || {
            wait_until(WAIT_DEADLINE, "hubs without problems", async || strict()?.expect_success().map(Some)).await
        };
        wait_until_fit().await?;

        // The proc file system has no free space, and unlike a small mount it needs no privileges.
        let leader = group.leader_other_than(None, WAIT_DEADLINE).await?;
        let mirrors = group.data(leader).join("git");
        if mirrors.exists() {
            fs::remove_dir_all(&mirrors)?;
        }
        symlink("/proc/self/fdinfo", &mirrors)?;
        group.leader_other_than(Some(leader), WAIT_DEADLINE).await?;
        strict()?.expect_failure(&[&format!("hub {}: the disk", leader + 1), "Free some space"])?;
        let plain = run("windlass", &kubeconfig, &["hub", "status"])?;
        ensure!(plain.err.contains("Free some space"), "{plain:?}");
        plain.expect_success()?;
        fs::remove_file(&mirrors)?;
        wait_until_fit().await?;

        group.terminate(2).await?;
        strict()?.expect_failure(&["hub 3: the hub does not respond"]).map(drop)
    })
}

#[test]
fn a_hub_without_its_key_file_reports_it_and_takes_a_new_key() -> Result<()> {
    scenario(async {
        let group = group(1).await?;
        let kubeconfig = group.data(0).join("admin.kubeconfig");
        let (file, backup) = (group.folder().join("operator.key"), group.folder().join("hub.backup"));
        let windlass = |arguments: &[&str]| run("windlass", &kubeconfig, arguments);
        fs::remove_file(&file)?;
        for command in [&["hub", "status"][..], &["hub", "operator-key"], &["admin", "backup", text(&backup)?]] {
            windlass(command)?.expect_failure(&["operator key file", "is missing", "rotate-operator-key"])?;
        }
        ensure!(!backup.exists(), "a backup was written");
        // Other hubs learn of the problem from the replicated state.
        wait_until(WAIT_DEADLINE, "a hub that has announced an empty key file", async || {
            let keys = group.api().get(0, "/apis/windlass.io/v1alpha1/hubkeys").await?;
            Ok((keys["status"]["hubs"][0]["held"] == json!([])).then_some(()))
        })
        .await?;

        fs::write(&file, "5a".repeat(32))?;
        fs::set_permissions(&file, fs::Permissions::from_mode(0o600))?;
        let rotated = windlass(&["hub", "rotate-operator-key"])?;
        ensure!(!rotated.err.contains("Do not stop"), "{rotated:?}");
        rotated.expect_success()?;
        windlass(&["admin", "backup", text(&backup)?])?.expect_success()?;
        windlass(&["admin", "backup", "verify", text(&backup)?, "--operator-key-file", text(&file)?])?
            .expect_success()
            .map(drop)
    })
}

/// Returns an ApplicationSet that generates the given number of Applications, of 20 KB each.
fn set(name: &str, applications: usize) -> Value {
    let elements: Vec<Value> = (0..applications).map(|index| json!({"index": index})).collect();
    let source = json!({"repoURL": "file:///nowhere", "path": ".", "helm": {"values": "{{ repeat 20000 \"x\" }}"}});
    json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet", "metadata": {"name": name, "namespace": "argocd"},
        "spec": {
            "goTemplate": true, "generators": [{"list": {"elements": elements}}],
            "template": {
                "metadata": {"name": format!("{name}-{{{{ .index }}}}")},
                "spec": {"project": "default", "source": source, "destination": {"name": "edge"}},
            },
        },
    })
}

async fn wait_for_condition(group: &Group, set: &str, words: &str) -> Result<()> {
    wait_until(WAIT_DEADLINE, "the condition of an ApplicationSet", async || {
        let set = group.api().get(0, &format!("{ARGO}/applicationsets/{set}")).await?;
        ensure!(set["status"]["conditions"].to_string().contains(words), "{}", set["status"]);
        Ok(Some(()))
    })
    .await
}

#[test]
fn sets_beyond_the_byte_limits_get_a_condition_and_keep_their_applications() -> Result<()> {
    scenario(async {
        let mut group = group(1).await?;
        let config = fs::read_to_string(group.config(0)?)?;
        fs::write(group.config(0)?, format!("{config}\n[limits]\napplicationset_bytes = 100000\n"))?;
        group.terminate(0).await?;
        group.restart(0)?;
        group.ready(0).await?;
        let sets = format!("{ARGO}/applicationsets");
        for name in ["a", "b", "c"] {
            group.request_until_accepted(Method::POST, &sets, Some(&set(name, 4))).await?;
        }
        wait_for_condition(&group, "c", "all ApplicationSets together would exceed the limit of 200000 bytes").await?;

        let mut grown = group.api().get(0, &format!("{sets}/a")).await?;
        grown["spec"] = set("a", 6)["spec"].take();
        group.request_until_accepted(Method::PUT, &format!("{sets}/a"), Some(&grown)).await?;
        wait_for_condition(&group, "a", "limits.applicationset_bytes = 100000").await?;
        let applications = group.api().get(0, &format!("{ARGO}/applications")).await?;
        ensure!(applications["items"].as_array().map(Vec::len) == Some(8), "Applications were added or removed");

        let preview = async |applications| {
            let body = json!({"applicationSet": set("d", applications)});
            group.api().send(0, Method::POST, "/api/v1/applicationsets/generate", Some(&body)).await
        };
        ensure!(preview(2).await.ok()?["applications"][1]["metadata"]["name"] == "d-1", "the preview is wrong");
        let refused = format!("{:?}", preview(6).await);
        ensure!(refused.contains("limits.applicationset_bytes"), "{refused}");

        // When another ApplicationSet shrinks, the blocked one is generated without being modified.
        let mut shrunk = group.api().get(0, &format!("{sets}/b")).await?;
        shrunk["spec"]["template"]["spec"]["source"]["helm"]["values"] = json!("small");
        group.request_until_accepted(Method::PUT, &format!("{sets}/b"), Some(&shrunk)).await?;
        wait_for_condition(&group, "c", "All applications have been generated successfully").await
    })
}
