//! Tests live objects, Events and resource actions on a real API server. There is no kubelet, so Pods have no logs.

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use windlass_tests::{WAIT_DEADLINE, scenario, wait_until};

use crate::fleet::{Fleet, automated, same};

const MANIFESTS: &str = r"
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 1
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: web, image: 'example.org/web:1'}]}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: settings}
data: {color: blue}
---
apiVersion: v1
kind: Secret
metadata: {name: password}
stringData: {password: the-secret-of-the-shop}
";

const PATH: &str = "/apis/argoproj.io/v1alpha1/namespaces/argocd/applications/asked";
const DEPLOYMENT: &str = "group=apps&kind=Deployment&namespace=asked&resourceName=web";

#[test]
fn live_objects_events_and_actions_of_a_real_cluster() -> Result<()> {
    scenario(async {
        let fleet = Fleet::start(["asked"]).await?;
        let repository = fleet.repository("asked")?;
        repository.write("all.yaml", MANIFESTS)?;
        repository.commit_and_push("first")?;
        // Self-heal is off, so that manual changes remain visible in the diff.
        fleet.hub.apply(&fleet.application("asked", &repository, ".", automated(true, false))?).await?;
        let site = fleet.first()?;
        site.look.until("configmaps", "asked", "settings", |_| Ok(())).await?;
        site.look.until("deployments", "asked", "web", |_| Ok(())).await?;
        drift(&fleet).await?;
        events(&fleet).await?;
        restart(&fleet).await?;
        patch_and_delete(&fleet).await?;
        logs(&fleet).await
    })
}

async fn get(fleet: &Fleet, part: &str) -> Result<Value> {
    let raw = fleet.hub.kubectl.run(&["get", "--raw", &format!("{PATH}/{part}")]).await?;
    serde_json::from_str(&raw).context(raw)
}

async fn drift(fleet: &Fleet) -> Result<()> {
    let patch = r#"{"data":{"color":"red","by":"hand"}}"#;
    let site = fleet.first()?;
    site.plane.kubectl(&["-n", "asked", "patch", "configmap", "settings", "--type=merge", "-p", patch]).await?;
    let query = "managedresources?kind=ConfigMap&namespace=asked&name=settings";
    let item = wait_until(WAIT_DEADLINE, "the difference", async || {
        let found = get(fleet, query).await?;
        let item = found.pointer("/items/0").cloned().context("no ConfigMap")?;
        ensure!(item.get("modified") == Some(&Value::Bool(true)), "{item}");
        Ok(Some(item))
    })
    .await?;
    let state = |field: &str| -> Result<Value> {
        Ok(serde_json::from_str(item.get(field).and_then(Value::as_str).context("the field is not a string")?)?)
    };
    let color = |state: &Value| state.pointer("/data/color").cloned();
    ensure!(color(&state("liveState")?) == Some(json!("red")) && color(&state("targetState")?) == Some(json!("blue")));
    let predicted = state("predictedLiveState")?;
    // An apply would restore the field from Git and leave the field that kubectl added.
    ensure!(color(&predicted) == Some(json!("blue")), "{predicted}");
    ensure!(predicted.pointer("/data/by") == Some(&json!("hand")), "{predicted}");
    let all = get(fleet, "managedresources").await?.to_string();
    ensure!(!all.contains("the-secret-of-the-shop") && !all.contains("dGhlLXNlY3JldC1vZi10aGUtc2hvcA"), "{all}");
    ensure!(all.contains("++++++++"), "{all}");
    Ok(())
}

async fn events(fleet: &Fleet) -> Result<()> {
    wait_until(WAIT_DEADLINE, "the controller's Event", async || {
        let list = get(fleet, "events?kind=Deployment&group=apps&resourceNamespace=asked&resourceName=web").await?;
        let reasons: Vec<Value> = list.pointer("/items").and_then(Value::as_array).context("items")?.clone();
        ensure!(reasons.iter().any(|event| event.get("reason") == Some(&json!("ScalingReplicaSet"))), "{list}");
        Ok(Some(()))
    })
    .await
}

async fn restart(fleet: &Fleet) -> Result<()> {
    let body = json!({
        "group": "apps", "version": "v1", "kind": "Deployment", "namespace": "asked", "resourceName": "web",
        "action": "restart",
    });
    let arguments = ["create", "--raw", &format!("{PATH}/actions"), "-f", "-"];
    fleet.hub.kubectl.run_with_input(&arguments, &body.to_string()).await?;
    let site = fleet.first()?;
    let restarted = site.look.get("deployments", "asked", "web").await?;
    let pointer = "/spec/template/metadata/annotations/kubectl.kubernetes.io~1restartedAt";
    ensure!(restarted.pointer(pointer).is_some_and(Value::is_string), "{restarted}");
    // The annotation is not in the manifest and has another field manager, so it is not a difference.
    wait_until(WAIT_DEADLINE, "the restart in the agent's view", async || {
        let found = get(fleet, "managedresources?group=apps&kind=Deployment&name=web").await?;
        let item = found.pointer("/items/0").cloned().context("no Deployment")?;
        ensure!(
            item.get("liveState").and_then(Value::as_str).is_some_and(|live| live.contains("restartedAt")),
            "{item}"
        );
        ensure!(item.get("modified") == Some(&Value::Bool(false)), "{item}");
        Ok(Some(()))
    })
    .await
}

/// Checks `windlass app patch-resource` with each patch type and with an invalid patch, and `windlass app
/// delete-resource`.
async fn patch_and_delete(fleet: &Fleet) -> Result<()> {
    let look = &fleet.first()?.look;
    let patches = [
        ("application/merge-patch+json", r#"{"data":{"color":"1"}}"#, "1"),
        ("application/strategic-merge-patch+json", r#"{"data":{"color":"2"}}"#, "2"),
        ("application/json-patch+json", r#"[{"op":"replace","path":"/data/color","value":"3"}]"#, "3"),
    ];
    let chosen = ["asked", "--kind", "ConfigMap", "--resource-name", "settings"];
    let patch = |kind: &'static str, patch: &'static str| {
        [&["app", "patch-resource"][..], &chosen, &["--patch-type", kind, "--patch", patch]].concat()
    };
    for (kind, text, color) in patches {
        let (code, said) = fleet.hub.windlass(&patch(kind, text)).await?;
        ensure!(code == 0, "{kind}: {said}");
        same(&look.get("configmaps", "asked", "settings").await?, "/data/color", color)?;
    }
    let (code, said) = fleet.hub.windlass(&patch("application/json-patch+json", "{}")).await?;
    ensure!(code == 1, "a JSON patch that is not a list must be rejected: {code} {said}");
    let misspelt = r#"[{"op":"add","path":"/dta","value":{"color":"4"}}]"#;
    let (code, said) = fleet.hub.windlass(&patch("application/json-patch+json", misspelt)).await?;
    ensure!(code == 1, "a JSON patch with an unknown field must be rejected: {code} {said}");
    let (code, said) = fleet.hub.windlass(&[&["app", "delete-resource"][..], &chosen].concat()).await?;
    ensure!(code == 0, "{said}");
    look.until_gone("configmaps", "asked", "settings").await
}

/// Checks that a log request without a kubelet returns the API server's error rather than an internal error.
async fn logs(fleet: &Fleet) -> Result<()> {
    let refused = fleet.hub.kubectl.run(&["get", "--raw", &format!("{PATH}/logs?{DEPLOYMENT}")]).await;
    let said = format!("{:#}", refused.err().context("logs were returned without a kubelet")?);
    ensure!(!said.contains("InternalError"), "{said}");
    Ok(())
}
