//! Tests the monitoring of orphaned resources on a real API server.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use windlass_tests::scenario;

use crate::fleet::{Fleet, automated};

fn object(kind: &str, name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name, "namespace": "shop"}})
}

async fn set_project(fleet: &Fleet, spec: &Value) -> Result<()> {
    let patch = json!({"spec": spec}).to_string();
    fleet
        .hub
        .kubectl
        .run(&["patch", "appproject", "default", "-n", "argocd", "--type=merge", "-p", &patch])
        .await
        .map(drop)
}

async fn until_warning(fleet: &Fleet, expected: Option<&str>) -> Result<()> {
    let has_warning = |application: &Value| {
        let mut conditions = application["status"]["conditions"].as_array().into_iter().flatten();
        let found = conditions.find(|it| it["type"] == "OrphanedResourceWarning").and_then(|it| it["message"].as_str());
        ensure!(found == expected, "the warning is {found:?}");
        Ok(())
    };
    fleet.hub.until("shop", has_warning).await.map(drop)
}

#[test]
fn only_permitted_resources_without_an_application_or_owner_are_orphaned() -> Result<()> {
    scenario(async {
        let fleet = Fleet::start(["east"]).await?;
        let (repository, site) = (fleet.repository("shop")?, fleet.first()?);
        repository.write("shop/settings.json", &object("ConfigMap", "settings").to_string())?;
        let commit = repository.commit_and_push("settings")?;
        fleet.hub.apply(&fleet.application("shop", &repository, "shop", automated(true, true))?).await?;
        fleet.hub.settled("shop", &commit).await?;

        let uid = site.look.get("configmaps", "shop", "settings").await?["metadata"]["uid"].clone();
        let (mut owned, mut abandoned) = (object("ConfigMap", "owned"), object("ConfigMap", "abandoned"));
        owned["metadata"]["ownerReferences"] =
            json!([{"apiVersion": "v1", "kind": "ConfigMap", "name": "settings", "uid": uid}]);
        abandoned["metadata"]["annotations"] =
            json!({"argocd.argoproj.io/tracking-id": "gone:/ConfigMap:shop/abandoned"});
        let others =
            [("ConfigMap", "stray"), ("ConfigMap", "cache-1"), ("Secret", "denied"), ("ServiceAccount", "default")];
        let items: Vec<Value> =
            others.into_iter().map(|(kind, name)| object(kind, name)).chain([owned, abandoned]).collect();
        site.plane.apply(&json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string()).await?;
        set_project(&fleet, &json!({"namespaceResourceBlacklist": [{"group": "", "kind": "Secret"}]})).await?;
        set_project(
            &fleet,
            &json!({"orphanedResources": {"warn": true, "ignore": [{"kind": "ConfigMap", "name": "cache-*"}]}}),
        )
        .await?;

        until_warning(&fleet, Some("Application has 2 orphaned resources")).await?;
        let (_, listed) = fleet.hub.windlass(&["app", "resources", "shop", "--orphaned"]).await?;
        let rows: Vec<&str> = listed.lines().filter(|line| line.ends_with("Yes")).collect();
        ensure!(rows.len() == 2 && listed.contains("stray") && listed.contains("abandoned"), "{listed}");

        set_project(&fleet, &json!({"orphanedResources": null})).await?;
        until_warning(&fleet, None).await
    })
}
