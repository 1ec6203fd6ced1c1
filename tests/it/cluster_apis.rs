//! Tests that charts see the APIs of a real cluster: all of them, soon after a change, and never an incomplete list.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use windlass_tests::{ControlPlane, GitRepo, WAIT_DEADLINE, scenario, wait_until};

use crate::fleet::{Fleet, Hub, automated, same};

/// The ConfigMaps of the chart, each with the API that it depends on.
const CONDITIONAL: [(&str, &str); 3] = [
    ("built-in", "policy/v1/PodDisruptionBudget"),
    ("early", "early.example.com/v1/Widget"),
    ("late", "late.example.com/v1/Widget"),
];

fn definition(group: &str, kind: &str, versions: usize) -> Value {
    let schema = json!({"openAPIV3Schema": {"type": "object"}});
    let version = |it| json!({"name": format!("v{it}"), "served": true, "storage": it == 1, "schema": schema});
    let plural = format!("{}s", kind.to_lowercase());
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("{plural}.{group}.example.com")},
        "spec": {
            "group": format!("{group}.example.com"), "scope": "Namespaced", "names": {"kind": kind, "plural": plural},
            "versions": (1..=versions).map(version).collect::<Vec<_>>(),
        },
    })
}

async fn install(plane: &ControlPlane, definitions: Vec<Value>) -> Result<()> {
    let list = json!({"apiVersion": "v1", "kind": "List", "items": definitions}).to_string();
    plane.kubectl_with_input(&["create", "-f", "-"], &list).await?;
    plane.kubectl_with_input(&["wait", "--for=condition=Established", "-f", "-"], &list).await.map(drop)
}

/// Installs more kinds than fit into a Cluster's facts, and the group `early`.
pub(crate) async fn install_many_kinds(plane: &ControlPlane) -> Result<()> {
    let many = (0..12).map(|number| definition("cloud", &format!("{}{number}", "Cloud".repeat(11)), 20));
    install(plane, many.chain([definition("early", "Widget", 1)]).collect()).await
}

/// Returns the APIs of a cluster as Argo CD's API lists them.
pub(crate) async fn known_apis(hub: &Hub, cluster: &str) -> Result<Vec<String>> {
    let request = http::Request::get(format!("/api/v1/clusters/{cluster}?id.type=name")).body(Vec::new())?;
    let mut shown: Value = hub.client().request(request).await?;
    Ok(serde_json::from_value(shown["info"]["apiVersions"].take())?)
}

async fn deploy_chart(fleet: &Fleet) -> Result<GitRepo> {
    let repository = fleet.repository("shop")?;
    repository.write("Chart.yaml", "apiVersion: v2\nname: shop\nversion: 1.0.0\n")?;
    for (name, api) in CONDITIONAL.into_iter().chain([("always", "v1")]) {
        let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}});
        let template = format!("{{{{ if .Capabilities.APIVersions.Has {api:?} }}}}\n{map:#}\n{{{{ end }}}}\n");
        repository.write(&format!("templates/{name}.yaml"), &template)?;
    }
    let commit = repository.commit_and_push("a chart")?;
    fleet.hub.apply(&fleet.application("shop", &repository, ".", automated(true, true))?).await?;
    fleet.hub.settled("shop", &commit).await?;
    Ok(repository)
}

/// Waits until the Application is Synced with exactly these ConfigMaps.
async fn deploys(fleet: &Fleet, expected: &[&str]) -> Result<Value> {
    let check = |application: &Value| {
        let resources = application["status"]["resources"].as_array().into_iter().flatten();
        let names: Vec<_> = resources.filter_map(|resource| resource["name"].as_str()).collect();
        ensure!(names == expected, "it has {names:?}");
        same(application, "/status/sync/status", "Synced")
    };
    fleet.hub.until("shop", check).await
}

/// Replaces the group `early` with an aggregated API server that does not exist.
async fn break_discovery(plane: &ControlPlane) -> Result<()> {
    let patch = json!({
        "metadata": {"labels": null},
        "spec": {"service": {"namespace": "default", "name": "absent"}, "insecureSkipTLSVerify": true},
    });
    plane.kubectl(&["patch", "apiservice", "v1.early.example.com", "--type=merge", "-p", &patch.to_string()]).await?;
    wait_until(WAIT_DEADLINE, "discovery without the group", async || {
        let accept = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
        let request = http::Request::get("/apis").header("Accept", accept).body(Vec::new())?;
        let groups: Value = plane.client().request(request).await?;
        let mut groups = groups["items"].as_array().into_iter().flatten();
        let version = groups.find(|it| it["metadata"]["name"] == "early.example.com").map(|it| &it["versions"][0]);
        Ok(version.filter(|it| it["freshness"] == "Stale" && it["resources"].is_null()).map(drop))
    })
    .await
}

#[test]
fn charts_follow_the_apis_that_others_install_and_remove() -> Result<()> {
    scenario(async {
        let mut fleet = Fleet::start(["east"]).await?;
        let _repository = deploy_chart(&fleet).await?;
        deploys(&fleet, &["always", "built-in"]).await?;
        install_many_kinds(&fleet.first()?.plane).await?;
        install(&fleet.first()?.plane, vec![definition("late", "Widget", 1)]).await?;
        deploys(&fleet, &["always", "built-in", "early", "late"]).await?;

        // The new process has never seen the kinds of the broken group.
        let site = &mut fleet.sites[0];
        site.agent.terminate().await?;
        break_discovery(&site.plane).await?;
        site.plane.kubectl(&["delete", "crd", "widgets.late.example.com"]).await?;
        site.agent.restart()?;
        deploys(&fleet, &["always", "built-in", "early"]).await?;
        let known = known_apis(&fleet.hub, "east").await?;
        ensure!(known.iter().filter(|name| name.starts_with("cloud.example.com/")).count() == 20 * 13, "{known:?}");
        Ok(())
    })
}
