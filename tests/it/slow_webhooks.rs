//! Tests syncs on a real API server whose admission webhooks do not respond.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tokio::{net::TcpListener, sync::watch};
use windlass_tests::{GitRepo, WAIT_DEADLINE, scenario, wait_until};

use crate::fleet::{Fleet, automated, same};

/// The number of resources behind the webhook. It exceeds the number of the agent's request slots.
const CHECKED: usize = 40;

/// Starts a server that accepts connections and never responds. Returns its URL and the number of its connections.
async fn unresponsive_server() -> Result<(String, watch::Receiver<usize>)> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let (url, (count, counted)) = (format!("https://{}/", listener.local_addr()?), watch::channel(0));
    tokio::spawn(async move {
        let mut connections = Vec::new();
        while let Ok(connection) = listener.accept().await {
            connections.push(connection);
            count.send_replace(connections.len());
        }
    });
    Ok((url, counted))
}

/// Returns optional webhooks for the ConfigMaps with the label `checked: NAME`. Together they take longer than the API
/// server waits, so it responds with 504.
fn webhooks(name: &str, url: &str, count: usize) -> Value {
    let webhook = |number| {
        json!({
            "name": format!("hook{number}.example.com"), "admissionReviewVersions": ["v1"], "sideEffects": "None",
            "failurePolicy": "Ignore", "timeoutSeconds": 30, "clientConfig": {"url": url},
            "objectSelector": {"matchLabels": {"checked": name}},
            "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["*"], "resources": ["configmaps"]}],
        })
    };
    json!({
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": "MutatingWebhookConfiguration",
        "metadata": {"name": name}, "webhooks": (0..count).map(webhook).collect::<Vec<_>>(),
    })
}

fn write_map(repository: &GitRepo, application: &str, number: usize, version: &str) -> Result<()> {
    let metadata = json!({
        "name": format!("map-{number}"), "labels": {"checked": application},
        "annotations": {"argocd.argoproj.io/sync-wave": "1"},
    });
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"version": version}});
    repository.write(&format!("{application}/{number}.json"), &map.to_string())
}

#[test]
fn a_hanging_webhook_blocks_neither_its_repair_nor_other_applications() -> Result<()> {
    scenario(async {
        let fleet = Fleet::start(["east"]).await?;
        let (hub, plane, repository) = (&fleet.hub, &fleet.first()?.plane, fleet.repository("webhooks")?);
        let ((url, connections), (other_url, _)) = (unresponsive_server().await?, unresponsive_server().await?);
        let create =
            async |name: &str| hub.apply(&fleet.application(name, &repository, name, automated(true, true))?).await;
        plane.apply(&webhooks("stuck", &other_url, 5).to_string()).await?;
        (0..CHECKED).try_for_each(|number| write_map(&repository, "shop", number, "1"))?;
        ["stuck", "other"].iter().try_for_each(|name| write_map(&repository, name, 0, "1"))?;
        let first = repository.commit_and_push("first")?;
        create("shop").await?;
        hub.settled("shop", &first).await?;
        create("stuck").await?;
        plane.apply(&webhooks("shop", &url, 5).to_string()).await?;
        wait_until(WAIT_DEADLINE, "a call of the webhook", async || {
            let write =
                ["-n", "shop", "annotate", "configmap", "map-0", "a=b", "--dry-run=server", "--request-timeout=1s"];
            Ok((plane.kubectl(&write).await.is_err() && *connections.borrow() > 0).then_some(()))
        })
        .await?;

        let before = *connections.borrow();
        let mut repaired = webhooks("shop", &url, 5);
        repaired["webhooks"]
            .as_array_mut()
            .into_iter()
            .flatten()
            .for_each(|it| it["rules"][0]["operations"] = json!(["DELETE"]));
        repository.write("shop/webhooks.json", &repaired.to_string())?;
        (0..CHECKED).try_for_each(|number| write_map(&repository, "shop", number, "2"))?;
        let repair = repository.commit_and_push("repair")?;
        hub.push_event(repository.url(), &repair).await?;
        wait_until(
            WAIT_DEADLINE,
            "hanging dry runs",
            async || Ok((*connections.borrow() >= before + 16).then_some(())),
        )
        .await?;

        create("other").await?;
        hub.settled("other", &repair).await?;
        let configuration = fleet.first()?.look.get("mutatingwebhookconfigurations", "", "shop").await?;
        same(&configuration, "/webhooks/0/rules/0/operations/0", "*")?;
        let shows_error = |application: &Value| {
            let message = application["status"]["operationState"]["message"].as_str().unwrap_or_default();
            ensure!(message.contains("stuck/map-0") && message.contains("did not complete within"), "{message}");
            Ok(())
        };
        hub.until("stuck", shows_error).await?;
        hub.settled("shop", &repair).await.map(drop)
    })
}
