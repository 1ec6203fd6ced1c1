//! Measures how much one project's load delays another project's commit and its notification.
//!
//! Run `cargo it fair_share -- --ignored --nocapture` on an idle machine. The budget is twice the usual time plus 2 s.

use std::time::{Duration, Instant};

use anyhow::Result;
use serde_json::{Value, json};
use windlass_tests::{GitRepo, scenario, wait_until};

use crate::{
    fleet::{Fleet, automated},
    notifications::mock::MockService,
};

const COMMITS: usize = 5;
const DEADLINE: Duration = Duration::from_secs(300);
const ALLOWANCE: Duration = Duration::from_secs(2);

/// A function that returns the objects with which the project `shop` loads the hub, and commits their files.
type Load = fn(&Fleet, &GitRepo, &str) -> Result<Vec<Value>>;

const LOADS: [(&str, Load); 4] =
    [("long selectors", selectors), ("slow jq", slow_jq), ("costly triggers", triggers), ("slow charts", slow_charts)];

#[test]
#[ignore = "a benchmark, which needs an idle machine"]
fn the_delay_that_one_project_causes_another() -> Result<()> {
    LOADS.into_iter().try_for_each(|(name, load)| scenario(measure(name, load)))
}

async fn measure(name: &str, load: Load) -> Result<()> {
    let (fleet, mock) = (Fleet::start(["east"]).await?, MockService::start().await?);
    let (bank, shop) = (fleet.repository("bank")?, fleet.repository("shop")?);
    bank.write("map.json", &config_map("bank", "map", &json!({})).to_string())?;
    bank.commit_and_push("start")?;
    let mut application = fleet.application("bank", &bank, ".", automated(true, true))?;
    application["metadata"]["annotations"] = json!({"notifications.argoproj.io/subscribe.synced.hook": ""});
    for object in settings(&mock.url).into_iter().chain([application]) {
        fleet.hub.apply(&object).await?;
    }
    let usual = slowest_commit(&fleet, &bank, &mock, "usual").await?;
    for object in load(&fleet, &shop, &mock.url)? {
        fleet.hub.apply(&object).await?;
    }
    let loaded = slowest_commit(&fleet, &bank, &mock, "loaded").await?;
    for ((what, usual), loaded) in ["deployed", "notified"].into_iter().zip(usual).zip(loaded) {
        let (ratio, budget) = (loaded.div_duration_f64(usual), loaded.div_duration_f64(usual * 2 + ALLOWANCE));
        println!("{name}: {what} in {loaded:.2?} instead of {usual:.2?}: {ratio:.1} times, {budget:.2} of the budget");
    }
    Ok(())
}

/// Returns the longest times from a push to the end of its sync, and to its notification.
async fn slowest_commit(fleet: &Fleet, bank: &GitRepo, mock: &MockService, round: &str) -> Result<[Duration; 2]> {
    let mut slowest = [Duration::ZERO; 2];
    for number in 0..COMMITS {
        bank.write("map.json", &config_map("bank", "map", &json!({round: number.to_string()})).to_string())?;
        let (commit, began) = (bank.commit_and_push(round)?, Instant::now());
        fleet.hub.push_event(bank.url(), &commit).await?;
        wait_until(DEADLINE, "the sync", async || fleet.hub.settled("bank", &commit).await.map(Some)).await?;
        slowest[0] = slowest[0].max(began.elapsed());
        wait_until(DEADLINE, "the notification", async || Ok(mock.accepted(&format!("/{commit}")).pop())).await?;
        slowest[1] = slowest[1].max(began.elapsed());
    }
    Ok(slowest)
}

fn config_map(namespace: &str, name: &str, data: &Value) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"namespace": namespace, "name": name}, "data": data})
}

fn argo(kind: &str, namespace: &str, name: &str, spec: &Value) -> Value {
    let metadata = json!({"namespace": namespace, "name": name});
    json!({"apiVersion": "argoproj.io/v1alpha1", "kind": kind, "metadata": metadata, "spec": spec})
}

fn settings(url: &str) -> [Value; 4] {
    let central = json!({
        "service.webhook.hook": format!("url: {url}"),
        "trigger.synced": "[{when: app.status.sync.status == 'Synced', oncePer: app.status.sync.revision, send: [plain]}]",
        "template.plain": "webhook: {hook: {method: POST, path: '/{{.app.status.sync.revision}}'}}",
    });
    let project = json!({
        "sourceRepos": ["*"], "sourceNamespaces": ["shop"], "destinations": [{"name": "east", "namespace": "shop"}],
        "clusterResourceWhitelist": [{"group": "", "kind": "Namespace"}],
    });
    [
        json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}}),
        config_map("argocd", "argocd-cmd-params-cm", &json!({"notificationscontroller.selfservice.enabled": "true"})),
        config_map("argocd", "argocd-notifications-cm", &central),
        argo("AppProject", "argocd", "shop", &project),
    ]
}

/// Commits the files of `shop`, and returns the spec of an Application that deploys them.
fn spec(fleet: &Fleet, shop: &GitRepo) -> Result<Value> {
    shop.write("README", "")?;
    shop.commit_and_push("load")?;
    let mut spec = fleet.application("shop", shop, ".", json!({}))?["spec"].take();
    spec["project"] = json!("shop");
    Ok(spec)
}

fn set(count: usize, annotations: &Value, spec: &Value) -> Value {
    let elements: Vec<Value> = (0..count).map(|number| json!({"number": number.to_string()})).collect();
    let metadata = json!({"name": "a{{number}}", "labels": {"tier": "b"}, "annotations": annotations});
    let spec =
        json!({"generators": [{"list": {"elements": elements}}], "template": {"metadata": metadata, "spec": spec}});
    argo("ApplicationSet", "shop", "many", &spec)
}

fn selectors(fleet: &Fleet, shop: &GitRepo, _: &str) -> Result<Vec<Value>> {
    let annotations = json!({"windlass.io/depends-on": format!("tier in ({}c)", "a,".repeat(60_000))});
    Ok(vec![set(150, &annotations, &spec(fleet, shop)?)])
}

fn slow_jq(fleet: &Fleet, shop: &GitRepo, _: &str) -> Result<Vec<Value>> {
    for number in 0..1_200 {
        let map = config_map("shop", &format!("map{number}"), &json!({"a": "b"}));
        shop.write(&format!("{number}.json"), &map.to_string())?;
    }
    let mut spec = spec(fleet, shop)?;
    let expressions: Vec<_> = (0..10).map(|it| format!(".data | select(last(range(1e9 + {it})) < 0)")).collect();
    spec["ignoreDifferences"] = json!([{"kind": "ConfigMap", "jqPathExpressions": expressions}]);
    spec["syncPolicy"] = automated(true, true);
    Ok(vec![argo("Application", "shop", "shop", &spec)])
}

fn triggers(fleet: &Fleet, shop: &GitRepo, url: &str) -> Result<Vec<Value>> {
    let names: Vec<String> = (0..100).map(|number| format!("t{number}")).collect();
    let subscriptions = json!([{"recipients": ["own"], "triggers": names}]).to_string();
    let mut data = json!({"service.webhook.own": format!("url: {url}/own"), "subscriptions": subscriptions});
    let condition = json!({"when": "any(1..400, any(1..400, # < 0))", "send": ["app-created"]});
    for name in names {
        data[format!("trigger.{name}")] = json!(json!(vec![&condition; 32]).to_string());
    }
    Ok(vec![config_map("shop", "argocd-notifications-cm", &data), set(100, &json!({}), &spec(fleet, shop)?)])
}

fn slow_charts(fleet: &Fleet, shop: &GitRepo, _: &str) -> Result<Vec<Value>> {
    shop.write("Chart.yaml", "{apiVersion: v2, name: slow, version: 1.0.0}")?;
    shop.write(
        "templates/slow.yaml",
        "{{- range until 300 }}{{- range until 300 }}{{- $_ := sha256sum \"a\" }}{{- end }}{{- end }}",
    )?;
    Ok(vec![set(200, &json!({}), &spec(fleet, shop)?)])
}
