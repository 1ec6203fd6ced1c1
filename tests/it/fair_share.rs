//! Measures how much one project's load delays another project's commit and its notification.
//!
//! Run `cargo it fair_share --ignored --nocapture` on an idle machine. The budget is twice the usual time plus 2 s.
//! `FAIR_SHARE_LOAD` selects the loads whose name contains it.

mod background;
mod quotas;

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use windlass_tests::{GitRepo, WAIT_DEADLINE, scenario, wait_until};

use crate::{
    fleet::{Fleet, automated},
    notifications::mock::MockService,
};

const COMMITS: usize = 5;
const DEADLINE: Duration = Duration::from_secs(300);
const ALLOWANCE: Duration = Duration::from_secs(2);

/// A function that returns the objects with which the project `shop` loads the hub, and commits their files.
type Load = fn(&Fleet, &GitRepo, &str) -> Result<Vec<Value>>;

const LOADS: [(&str, Load); 7] = [
    ("long selectors", selectors),
    ("slow jq", slow_jq),
    ("costly triggers", triggers),
    ("many notifications", notifications),
    ("slow charts", slow_charts),
    ("failing charts", failing_charts),
    ("slow generators", slow_generators),
];

#[test]
#[ignore = "a benchmark, which needs an idle machine"]
fn the_delay_that_one_project_causes_another() -> Result<()> {
    let (selected, mut exceeded) = (std::env::var("FAIR_SHARE_LOAD").unwrap_or_default(), Vec::new());
    for (name, load) in LOADS.into_iter().filter(|(name, _)| name.contains(&selected)) {
        scenario(async {
            exceeded.extend((!measure(name, load).await?).then_some(name));
            Ok(())
        })?;
    }
    ensure!(exceeded.is_empty(), "these loads exceed the budget: {exceeded:?}");
    Ok(())
}

/// Returns whether the delays are within the budget.
async fn measure(name: &str, load: Load) -> Result<bool> {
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
        // The annotation of a client-side apply would exceed its limit.
        fleet.hub.kubectl.run_with_input(&["create", "-f", "-"], &object.to_string()).await?;
    }
    let loaded = slowest_commit(&fleet, &bank, &mock, "loaded").await?;
    for ((what, usual), loaded) in ["deployed", "notified"].into_iter().zip(usual).zip(loaded) {
        let (ratio, budget) = (loaded.div_duration_f64(usual), loaded.div_duration_f64(usual * 2 + ALLOWANCE));
        println!("{name}: {what} in {loaded:.2?} instead of {usual:.2?}: {ratio:.1} times, {budget:.2} of the budget");
    }
    Ok(usual.into_iter().zip(loaded).all(|(usual, loaded)| loaded <= usual * 2 + ALLOWANCE))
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
        "trigger.always": "[{when: 'true', send: [plain]}]",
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

/// Sends a message about each Application to the destination of the other project.
fn notifications(fleet: &Fleet, shop: &GitRepo, _: &str) -> Result<Vec<Value>> {
    Ok(vec![set(400, &json!({"notifications.argoproj.io/subscribe.always.hook": ""}), &spec(fleet, shop)?)])
}

fn slow_charts(fleet: &Fleet, shop: &GitRepo, _: &str) -> Result<Vec<Value>> {
    charts(fleet, shop, "{{- $_ := .Release.Name }}")
}

fn failing_charts(fleet: &Fleet, shop: &GitRepo, _: &str) -> Result<Vec<Value>> {
    charts(fleet, shop, "{{- fail .Release.Name }}")
}

/// Returns Applications with a slow chart. `end` reads the release name, so that they do not share one render.
fn charts(fleet: &Fleet, shop: &GitRepo, end: &str) -> Result<Vec<Value>> {
    let loops = "{{- range until 300 }}{{- range until 300 }}{{- $_ := sha256sum \"a\" }}{{- end }}{{- end }}";
    shop.write("Chart.yaml", "{apiVersion: v2, name: slow, version: 1.0.0}")?;
    shop.write("templates/slow.yaml", &format!("{loops}{end}"))?;
    Ok(vec![set(200, &json!({}), &spec(fleet, shop)?)])
}

fn slow_generators(fleet: &Fleet, shop: &GitRepo, _: &str) -> Result<Vec<Value>> {
    Ok(vec![slow_set(&spec(fleet, shop)?)])
}

/// Returns an ApplicationSet whose template takes a minute or more.
fn slow_set(spec: &Value) -> Value {
    let mut set = set(900, &json!({"slow": "{{ range until 20000 }}{{ $_ := sha256sum $.number }}{{ end }}"}), spec);
    set["spec"]["goTemplate"] = json!(true);
    set["spec"]["template"]["metadata"]["name"] = json!("a{{ .number }}");
    set
}

/// Starts a hub with the projects `bank` and `shop`, which may deploy to the cluster `east`. That has no agent.
async fn two_projects() -> Result<Fleet> {
    let fleet = Fleet::start([]).await?;
    fleet.hub.add_cluster("east", "https://east.example.com").await?;
    fleet.hub.apply(&json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}})).await?;
    for name in ["bank", "shop"] {
        let destinations = json!([{"name": "east", "namespace": "web"}]);
        let spec = json!({"sourceRepos": ["*"], "sourceNamespaces": [name], "destinations": destinations});
        fleet.hub.apply(&argo("AppProject", "argocd", name, &spec)).await?;
    }
    Ok(fleet)
}

/// Returns an Application that deploys the directory of its name.
fn application(project: &str, name: &str, repository: &GitRepo) -> Value {
    let source = json!({"repoURL": repository.url(), "path": name, "targetRevision": "main"});
    let spec = json!({"project": project, "source": source, "destination": {"name": "east", "namespace": "web"}});
    argo("Application", "argocd", name, &spec)
}

/// Returns whether an Application's target contains a text.
async fn has_in_target(fleet: &Fleet, name: &str, text: &str) -> Result<bool> {
    Ok(fleet.hub.windlass(&["app", "manifests", name]).await?.1.contains(text))
}

async fn until_in_target(fleet: &Fleet, name: &str, text: &str) -> Result<()> {
    let what = format!("{text} in the manifests of {name}");
    wait_until(WAIT_DEADLINE, what, async || Ok(has_in_target(fleet, name, text).await?.then_some(()))).await
}

/// Returns the message of an object's condition.
fn condition<'a>(object: &'a Value, kind: &str) -> Result<&'a str> {
    let mut conditions = object["status"]["conditions"].as_array().into_iter().flatten();
    conditions.find(|it| it["type"] == kind).and_then(|it| it["message"].as_str()).with_context(|| format!("no {kind}"))
}
