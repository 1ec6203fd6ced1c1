//! Tests that the agent's Kubernetes client behaves on a real API server as it does on the simulated cluster.

use std::{sync::Arc, time::Duration};

use anyhow::{Context as _, Result, bail, ensure};
use serde_json::{Value, json};
use tokio::{sync::mpsc, time::timeout};
use windlass_agent::{
    cluster::{
        Change, ClusterError, ClusterPort, DeleteOptions, Deletion, Freshness, Target, Write, WriteOptions, connect,
    },
    config::ClusterConfig,
    limits::Limits,
};
use windlass_engine::{GroupKind, Propagation, Scope};
use windlass_formats::json;
use windlass_tests::{ControlPlane, scenario};

const WATCH_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) async fn port(plane: &ControlPlane) -> Result<Arc<dyn ClusterPort>> {
    let limits = Limits { list_page: 10, ..Limits::default() };
    let cluster = ClusterConfig::Kubeconfig { path: Some(plane.kubeconfig()), context: None };
    Ok(Arc::new(connect(&cluster, &limits).await?))
}

pub(super) async fn target(port: &dyn ClusterPort, group: &str, kind: &str, name: &str) -> Result<Target> {
    let discovery = port.discovery(Freshness::Cached).await?;
    let resource = discovery.find(group, kind, None)?.clone();
    let namespace = if resource.namespaced { "default" } else { "" };
    Ok(Target { resource, namespace: namespace.to_owned(), name: name.to_owned() })
}

fn config_map(name: &str, value: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": name, "namespace": "default", "labels": {"windlass.io/owner": "shop"}},
        "data": {"key": value},
    })
}

/// Returns the next event of a watch, or fails after a timeout.
async fn next(changes: &mut mpsc::Receiver<Change>) -> Result<Change> {
    timeout(WATCH_TIMEOUT, changes.recv())
        .await
        .context("timed out waiting for a watch event")?
        .context("the watch has ended")
}

#[test]
fn the_port_works_with_a_real_api_server() -> Result<()> {
    scenario(async {
        let plane = ControlPlane::start("port").await?;
        plane.share(the_port_writes_watches_and_deletes).await?;
        plane.share(the_port_returns_the_api_servers_errors).await?;
        plane.share(the_manifests_of_the_agent_are_accepted).await
    })
}

async fn the_port_writes_watches_and_deletes(plane: &ControlPlane) -> Result<()> {
    let port = port(plane).await?;
    let map = target(&*port, "", "ConfigMap", "one").await?;
    let (sender, mut changes) = mpsc::channel(64);
    let _watch = port.watch(&map.resource, sender);
    ensure!(matches!(next(&mut changes).await?, Change::Complete { .. }), "expected the end of an empty initial list");

    let dry = WriteOptions { dry_run: true, strict: true, is_edit: false };
    port.write(&map, Write::Apply(&config_map("one", "a")), dry).await?;
    ensure!(port.get(&map).await?.is_none(), "the dry run stored the object");

    let strict = WriteOptions { dry_run: false, strict: true, is_edit: false };
    let applied = port.write(&map, Write::Apply(&config_map("one", "a")), strict).await?;
    ensure!(json::text(&applied, &["data", "key"]) == "a");
    let Change::Present { object, .. } = next(&mut changes).await? else { bail!("expected an event for the creation") };
    let object = object.parse();
    ensure!(json::text(&object, &["kind"]) == "ConfigMap", "the event's object has no kind: {object}");

    plane.kubectl(&["patch", "configmap", "one", "--type=merge", "--patch", r#"{"data":{"key":"b"}}"#]).await?;
    let Change::Present { object, .. } = next(&mut changes).await? else { bail!("expected an event for the patch") };
    let object = object.parse();
    ensure!(json::text(&object, &["data", "key"]) == "b");

    plane.kubectl(&["label", "configmap", "one", "windlass.io/owner-"]).await?;
    let Change::Present { object, .. } = next(&mut changes).await? else {
        bail!("removing the label must not be reported as a deletion")
    };
    let object = object.parse();
    ensure!(json::at(&object, &["metadata", "labels"]).is_none(), "{object}");
    let healed = port.write(&map, Write::Apply(&config_map("one", "a")), strict).await?;
    ensure!(json::text(&healed, &["data", "key"]) == "a", "the apply did not overwrite the conflicting field");
    ensure!(matches!(next(&mut changes).await?, Change::Present { .. }));

    let uid = json::text(&healed, &["metadata", "uid"]).to_owned();
    let wrong = DeleteOptions { propagation: Propagation::Background, uid: Some("other".to_owned()), at_once: false };
    ensure!(port.delete(&map, &wrong).await? == Deletion::NotThere, "an object with a different UID was deleted");
    let right = DeleteOptions { propagation: Propagation::Foreground, uid: Some(uid.clone()), at_once: false };
    ensure!(port.delete(&map, &right).await? == Deletion::Accepted);
    loop {
        match next(&mut changes).await? {
            Change::Gone { uid: gone, .. } => {
                ensure!(gone == uid);
                break;
            }
            // A foreground deletion first marks the object.
            Change::Present { .. } => {}
            other => bail!("unexpected {other:?}"),
        }
    }
    ensure!(port.delete(&map, &right).await? == Deletion::NotThere);
    check_unlabelled_watch(plane, &*port, &map).await
}

/// Checks that the watch for unlabelled objects reports complete objects, and only those that its filter accepts.
async fn check_unlabelled_watch(plane: &ControlPlane, port: &dyn ClusterPort, map: &Target) -> Result<()> {
    let (sender, mut changes) = mpsc::channel(64);
    let wanted = map.key();
    let _watch = port.watch_unlabelled(&map.resource, Arc::new(move |key| *key == wanted), sender);
    ensure!(matches!(next(&mut changes).await?, Change::UnlabelledStarted { .. }));
    for name in ["foreign", &map.name] {
        plane.kubectl(&["create", "configmap", name, &format!("--from-literal=key={name}")]).await?;
    }
    let Change::Present { object, .. } = next(&mut changes).await? else { bail!("expected an event for the creation") };
    let object = object.parse();
    ensure!(json::text(&object, &["data", "key"]) == map.name, "{object}");
    plane.kubectl(&["label", "configmap", &map.name, "windlass.io/owner=shop"]).await?;
    ensure!(
        matches!(next(&mut changes).await?, Change::Present { .. }),
        "adding the label must not be reported as a deletion"
    );
    plane.kubectl(&["label", "configmap", &map.name, "windlass.io/owner-"]).await?;
    ensure!(matches!(next(&mut changes).await?, Change::Present { .. }));
    plane.kubectl(&["delete", "configmap", &map.name]).await?;
    let Change::Gone { uid, .. } = next(&mut changes).await? else { bail!("expected an event for the deletion") };
    ensure!(uid == json::text(&object, &["metadata", "uid"]));
    Ok(())
}

async fn the_port_returns_the_api_servers_errors(plane: &ControlPlane) -> Result<()> {
    let port = port(plane).await?;
    let discovery = port.discovery(Freshness::Cached).await?;
    ensure!(discovery.kinds().scope(&GroupKind::new("", "Namespace")) == Some(Scope::Cluster));
    ensure!(discovery.kinds().serves(&GroupKind::new("apps", "Deployment"), "v1"));
    ensure!(matches!(discovery.find("example.com", "Widget", Some("v1")), Err(ClusterError::NoKind { .. })));

    let map = target(&*port, "", "ConfigMap", "bad").await?;
    let mut unknown = config_map("bad", "a");
    json::set(&mut unknown, &["dada"], json!({}));
    let strict = WriteOptions { dry_run: true, strict: true, is_edit: false };
    let error = port.write(&map, Write::Apply(&unknown), strict).await.unwrap_err();
    ensure!(error.to_string().contains("dada"), "{error}");
    let nowhere = Target { namespace: "nowhere".to_owned(), ..map.clone() };
    let mut elsewhere = config_map("bad", "a");
    json::set(&mut elsewhere, &["metadata", "namespace"], json!("nowhere"));
    let error = port.write(&nowhere, Write::Apply(&elsewhere), WriteOptions::default()).await.unwrap_err();
    ensure!(error.is_not_found() && error.to_string().contains("nowhere"), "{error}");

    for number in 0..25 {
        let name = format!("page-{number}");
        let one = Target { name: name.clone(), ..map.clone() };
        port.write(&one, Write::Apply(&config_map(&name, "x")), WriteOptions::default()).await?;
    }
    let listed = port.list(&map.resource, "", "windlass.io/owner=shop").await?;
    ensure!(listed.len() == 25, "expected 25 objects from three pages, got {}", listed.len());
    ensure!(listed.iter().all(|object| json::text(object, &["apiVersion"]) == "v1"));
    Ok(())
}

#[test]
fn watches_outlive_the_api_server() -> Result<()> {
    scenario(async {
        let mut plane = ControlPlane::start("outlive").await?;
        let port = port(&plane).await?;
        let map = target(&*port, "", "ConfigMap", "one").await?;
        port.write(&map, Write::Apply(&config_map("one", "a")), WriteOptions::default()).await?;
        let (sender, mut changes) = mpsc::channel(64);
        let _watch = port.watch(&map.resource, sender);
        ensure!(matches!(next(&mut changes).await?, Change::Present { .. }));
        ensure!(matches!(next(&mut changes).await?, Change::Complete { .. }));

        plane.stop_api_server()?;
        let error = port.get(&map).await.unwrap_err();
        ensure!(matches!(error, ClusterError::Unreachable(_) | ClusterError::Timeout(_)), "{error}");
        plane.start_api_server().await?;
        port.write(&map, Write::Apply(&config_map("one", "b")), WriteOptions::default()).await?;
        let seen = async {
            loop {
                if let Change::Present { object, .. } = next(&mut changes).await?
                    && json::text(&object.parse(), &["data", "key"]) == "b"
                {
                    return anyhow::Ok(());
                }
            }
        };
        timeout(WATCH_TIMEOUT * 2, seen).await.context("the watch did not resume")?
    })
}

/// Checks that a real API server accepts the manifests that `windlass cluster add --manifest` prints.
async fn the_manifests_of_the_agent_are_accepted(plane: &ControlPlane) -> Result<()> {
    let folder = windlass_tests::workspace_root().join("deploy/agent");
    let filled = |name: &str| -> Result<String> {
        let mut text = std::fs::read_to_string(folder.join(name)).with_context(|| name.to_owned())?;
        let pin = format!("sha256:{}", "0".repeat(64));
        let values =
            [("CLUSTER", "east"), ("TOKEN", "a.b"), ("ROOT_PIN", &pin), ("HUBS", "hub:7443"), ("IMAGE", "i:1")];
        for (placeholder, value) in values {
            text = text.replace(&format!("${{{placeholder}}}"), value);
        }
        ensure!(!text.lines().any(|line| !line.starts_with('#') && line.contains("${")), "a placeholder is left");
        Ok(text)
    };
    plane.apply(&filled("agent.yaml")?).await?;
    plane.apply(&filled("restricted.yaml")?).await?;

    let account = "system:serviceaccount:windlass-system:windlass-agent";
    for question in [["patch", "deployments.apps"], ["create", "customresourcedefinitions.apiextensions.k8s.io"]] {
        let answer = plane
            .kubectl(&["auth", "can-i", question[0], question[1], "--as", account, "--all-namespaces"])
            .await
            .with_context(|| question.join(" "))?;
        ensure!(answer.trim() == "yes", "{question:?}: {answer}");
    }
    Ok(())
}
