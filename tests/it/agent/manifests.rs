//! Tests the agent's installation files: the chart and the plain manifests agree, and the restricted permissions suffice.

use std::{collections::BTreeMap, fs, process::Command};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use windlass_formats::{json, yaml};
use windlass_model::manifest::ResourceKey;
use windlass_tests::{Binaries, ControlPlane, WAIT_DEADLINE, Workdir, scenario, wait_until, workspace_root};

use crate::fleet::{AgentOptions, Fleet, Site, same};

const PIN: &str = "sha256:0000000000000000000000000000000000000000000000000000000000000000";
const APPLICATION: &str = "/apis/argoproj.io/v1alpha1/namespaces/argocd/applications/default";

type Objects = BTreeMap<ResourceKey, Value>;

fn parse(manifests: &[u8]) -> Result<Objects> {
    let documents = yaml::values(manifests, &yaml::Options::default())?.into_iter().map(|document| document.value);
    Ok(documents.filter(Value::is_object).map(|object| (ResourceKey::of(&object), object)).collect())
}

/// Returns the objects of a file in `deploy`, with its placeholders filled in.
fn shipped(path: &str) -> Result<Objects> {
    let mut text = fs::read_to_string(workspace_root().join("deploy").join(path))?;
    let values = [("CLUSTER", "east"), ("TOKEN", "token"), ("ROOT_PIN", PIN), ("HUBS", "a:1,b:2"), ("IMAGE", "i:1")];
    for (placeholder, value) in values {
        text = text.replace(&format!("${{{placeholder}}}"), value);
    }
    parse(text.as_bytes())
}

/// Returns the objects that the header of `restricted.yaml` tells users to apply.
fn restricted() -> Result<Objects> {
    let mut objects = shipped("agent/agent.yaml")?;
    objects.retain(|key, _| !key.kind.starts_with("ClusterRole"));
    objects.extend(shipped("agent/restricted.yaml")?);
    Ok(objects)
}

/// Renders the chart without the additions that the plain manifest lacks, and with `changes` to those values.
fn chart(changes: &Value) -> Result<Objects> {
    chart_for(changes, &["security.openshift.io/v1"])
}

/// Like [`chart`], for a cluster with these additional APIs. Only on OpenShift is the result that of the plain manifest.
fn chart_for(changes: &Value, apis: &[&str]) -> Result<Objects> {
    let mut values = json!({
        "hubs": ["a:1", "b:2"], "rootPin": PIN, "token": {"value": "token"}, "image": {"repository": "i", "tag": "1"},
        "metrics": {"enabled": false}, "networkPolicy": {"enabled": false}, "podDisruptionBudget": {"enabled": false},
        "topologySpreadConstraints": [],
    });
    json_patch::merge(&mut values, changes);
    let source = json!({"repoURL": "https://git.example.com/chart", "path": ".", "helm": {"valuesObject": values, "apiVersions": apis}});
    let application = json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "Application", "metadata": {"name": "agent"},
        "spec": {"project": "default", "source": source, "destination": {"name": "east", "namespace": "windlass-system"}},
    });
    let folder = Workdir::new("agent-chart")?;
    let mut render = Command::new(Binaries::locate()?.path("windlass")?);
    render.args(["render", "--app"]).arg(folder.write("application.json", application.to_string())?);
    let output = render.arg("--repo").arg(workspace_root().join("deploy/charts/windlass-agent")).output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    parse(&output.stdout)
}

/// Removes what differs on purpose: Helm creates the namespace and adds labels, and stores the token in `data`.
fn comparable(mut objects: Objects) -> Objects {
    objects.retain(|key, _| key.kind != "Namespace");
    for object in objects.values_mut() {
        let metadata = [&["metadata", "labels"][..], &["metadata", "annotations"], &["data"], &["stringData"]];
        for path in metadata.into_iter().chain([&["spec", "template", "metadata", "annotations"][..]]) {
            json::remove(object, path);
        }
        if let Some(Value::Object(container)) = object.pointer_mut("/spec/template/spec/containers/0") {
            container.entry("imagePullPolicy").or_insert_with(|| "IfNotPresent".into());
        }
    }
    objects
}

/// Aggregated discovery, which the agent needs, is off by default before Kubernetes 1.27.
#[test]
fn the_chart_the_manual_and_the_agent_name_the_same_minimum_kubernetes_version() -> Result<()> {
    for (path, words) in [
        ("deploy/charts/windlass-agent/Chart.yaml", "kubeVersion: \">=1.27.0-0\""),
        ("deploy/docs/how-to/add-clusters.md", "Kubernetes 1.27 or newer"),
        ("agent/src/cluster/kubernetes/discovery.rs", "Kubernetes 1.27 or newer"),
    ] {
        ensure!(fs::read_to_string(workspace_root().join(path))?.contains(words), "{path} lacks {words}");
    }
    Ok(())
}

#[test]
fn the_chart_and_the_manifests_install_the_same_objects() -> Result<()> {
    let variants = [
        (json!({}), shipped("agent/agent.yaml")?),
        (json!({"rbac": {"restricted": true, "namespaces": ["default"]}}), restricted()?),
    ];
    for (values, manifests) in variants {
        let (rendered, manifests) = (comparable(chart(&values)?), comparable(manifests));
        assert_eq!(rendered.keys().collect::<Vec<_>>(), manifests.keys().collect::<Vec<_>>());
        for (key, object) in &manifests {
            assert_eq!(&rendered[key], object, "the chart and deploy/agent differ in {key}");
        }
    }
    let mut permissions = Command::new(Binaries::locate()?.path("windlass")?);
    let role = comparable(parse(&permissions.args(["migrate", "permissions", "--read-only"]).output()?.stdout)?);
    let (key, role) = role.first_key_value().context("no read-only role")?;
    assert_eq!(&comparable(chart(&json!({"rbac": {"readOnly": true}}))?)[key], role);
    let reading = chart(&json!({"rbac": {"readOnly": true, "restricted": true, "namespaces": ["default"]}}))?;
    assert!(reading.keys().all(|key| !key.name.ends_with("-write")));
    let monitored = comparable(chart(&json!({"metrics": {"enabled": true, "serviceMonitor": {"enabled": true}}}))?);
    for (key, object) in comparable(shipped("monitoring/agent.yaml")?) {
        assert_eq!(monitored.get(&key), Some(&object), "the chart and deploy/monitoring differ in {key}");
    }
    Ok(())
}

#[test]
fn the_chart_names_a_user_unless_openshift_assigns_one() -> Result<()> {
    let own = json!({"podSecurityContext": {"runAsUser": 1_000_700_000}});
    for (rendered, expected) in [
        (chart_for(&json!({}), &[])?, json!([65532, 65532])),
        (chart(&json!({}))?, json!([null, null])),
        (chart(&own)?, json!([1_000_700_000, null])),
    ] {
        let deployment = rendered.values().find(|it| it["kind"] == "Deployment").context("no Deployment")?;
        let context = &deployment["spec"]["template"]["spec"]["securityContext"];
        assert_eq!(json!([context["runAsUser"], context["fsGroup"]]), expected);
    }
    Ok(())
}

/// Uses every kind that `restricted.yaml` can write, and checks that the API server denied none of the agent's requests.
///
/// The audit log is the judge, because the agent tolerates some denials and only loses a feature.
#[test]
fn a_restricted_agent_is_never_denied_a_request() -> Result<()> {
    scenario(async {
        let (fleet, plane) = tokio::join!(Fleet::start([]), ControlPlane::start("restricted"));
        let (mut fleet, plane) = (fleet?, plane?);
        let mut objects: Vec<Value> = restricted()?.into_values().filter(|it| it["kind"] != "Deployment").collect();
        objects.sort_by_key(|object| object["kind"] != "Namespace");
        plane.apply(&json!({"apiVersion": "v1", "kind": "List", "items": objects}).to_string()).await?;
        let kubeconfig = Some(plane.service_account_kubeconfig("windlass-system", "windlass-agent").await?);
        let site = Site::join(&fleet.hub, plane, &AgentOptions { kubeconfig, ..AgentOptions::default() }).await?;
        fleet.sites.push(site);

        let used = use_every_feature(&fleet).await;
        let requests = fleet.first()?.plane.agent_requests()?;
        let describe = |request: &Value| format!("{} {}", request["verb"], request["requestURI"]);
        let denied: Vec<String> =
            requests.iter().filter(|request| request["responseStatus"]["code"] == 403).map(describe).collect();
        ensure!(denied.is_empty(), "restricted.yaml denies these requests: {denied:#?}");
        used?;

        let role = objects.iter().find(|it| it["kind"] == "Role" && it["metadata"]["name"] == "windlass-agent-write");
        let rules = role.and_then(|role| role["rules"].as_array()).context("there is no Role for writing")?;
        for resource in rules.iter().filter_map(|rule| rule["resources"].as_array()).flatten() {
            let deletes =
                |request: &Value| request["verb"] == "delete" && request["objectRef"]["resource"] == *resource;
            ensure!(requests.iter().any(deletes), "the test does not use {resource}; add one to restricted-kinds.yaml");
        }
        Ok(())
    })
}

/// Syncs, self-heals, reads and deletes an Application.
async fn use_every_feature(fleet: &Fleet) -> Result<()> {
    let (hub, site, repository) = (&fleet.hub, fleet.first()?, fleet.repository("kinds")?);
    repository.write("all.yaml", include_str!("restricted-kinds.yaml"))?;
    repository.commit_and_push("every kind")?;
    let mut application = fleet.application("default", &repository, ".", json!({"automated": {"selfHeal": true}}))?;
    application["metadata"]["finalizers"] = json!(["resources-finalizer.argocd.argoproj.io/background"]);
    hub.apply(&application).await?;
    hub.until("default", |application| same(application, "/status/operationState/phase", "Succeeded")).await?;

    site.plane.kubectl(&["patch", "configmap", "settings", "--type=merge", "-p", r#"{"data":{"a":"drift"}}"#]).await?;
    site.look.until("configmaps", "default", "settings", |map| same(map, "/data/a", "b")).await?;

    let get = async |path: &str| hub.kubectl.run(&["get", "--raw", path]).await;
    let children = ["ReplicaSet", "ControllerRevision", "EndpointSlice", "Pod"];
    let nodes = wait_until(WAIT_DEADLINE, "the children in the resource tree", async || {
        let tree: Value = serde_json::from_str(&get("/api/v1/applications/default/resource-tree").await?)?;
        let nodes = tree["nodes"].as_array().context("the tree has no nodes")?;
        let child = |kind| nodes.iter().find(|node| node["kind"] == kind && node["parentRefs"].is_array()).cloned();
        Ok(children.map(child).into_iter().collect::<Option<Vec<Value>>>())
    })
    .await?;
    for node in &nodes {
        let [group, version, kind, name] = ["group", "version", "kind", "name"].map(|key| json::text(node, &[key]));
        let query = format!("group={group}&version={version}&kind={kind}&resourceName={name}");
        get(&format!("/api/v1/applications/default/resource?{query}&namespace=default")).await?;
        get(&format!("{APPLICATION}/events?{query}&resourceNamespace=default")).await?;
    }
    // There is no kubelet, so the request fails after the API server has authorized it.
    drop(get(&format!("{APPLICATION}/logs?group=apps&kind=Deployment&namespace=default&resourceName=web")).await);
    for (kind, name, action) in [("Deployment", "web", "restart"), ("CronJob", "nightly", "create-job")] {
        let arguments = ["app", "actions", "run", "default", action, "--kind", kind, "--resource-name", name];
        ensure!(hub.windlass(&arguments).await?.0 == 0, "the action {action} failed");
    }

    hub.kubectl.run(&["delete", "applications.argoproj.io", "default", "--wait=false"]).await?;
    hub.look.until_gone("applications", "argocd", "default").await
}
