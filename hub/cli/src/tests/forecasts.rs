//! Tests how commands forecast their writes, ask for a confirmation and bind their requests to it.

use serde_json::{Value, json};

use super::{
    api::Hub,
    commands::{APPS, CommandResult, app, hub, idle, run, run_with, words},
};

const CLUSTER: &str = "/apis/windlass.io/v1alpha1/clusters/c";
const PROJECT: &str = "/apis/argoproj.io/v1alpha1/namespaces/argocd/appprojects/p";
const SET: &str = "/apis/argoproj.io/v1alpha1/namespaces/argocd/applicationsets/s";
const QUESTION: &str = "[y/N]";

/// A command for each way in which requests reach the writer.
const COMMANDS: [&str; 32] = [
    "app create n --repo https://git/x --path n --dest-name c --validate=false",
    "app create a --repo https://git/x --path n --dest-name c --validate=false --upsert",
    "app set a --revision v2 --validate=false",
    "app patch a --type merge --patch {}",
    "app rollback a 1",
    "app confirm-deletion a",
    "app undelete a",
    "app delete-resource a --kind ConfigMap --all",
    "app delete a b",
    "appset delete s",
    "appset approve s",
    "appset undelete s a",
    "cluster add n",
    "cluster set c --label a=b",
    "cluster token c",
    "cluster rm c",
    "cluster fleet-token revoke t u",
    "freeze --reason r",
    "unfreeze f g",
    "proj set p --description d",
    "proj add-source p https://git/y",
    "proj deny-namespace-resource p g k",
    "proj role delete p r",
    "proj windows delete p 0",
    "proj trust p",
    "proj role delete-token p r t",
    "account delete-token --account ci t",
    "repo rm https://git/x",
    "hub remove 2",
    "hub rotate-root --finish",
    "airgap revoke-kit --cluster c",
    "proj delete p",
];

async fn fleet() -> Hub {
    let mut deployed = app("a", "OutOfSync", "Healthy");
    deployed["status"]["history"] = json!([{"id": 1, "revision": "1111111"}]);
    deployed["status"]["resources"] = json!(["x", "y"].map(|name| json!({"kind": "ConfigMap", "name": name})));
    let hub = hub(idle, &[deployed, app("b", "OutOfSync", "Healthy")]).await;
    hub.put(CLUSTER, json!({"metadata": {"name": "c"}}));
    let spec = json!({"roles": [{"name": "r"}], "syncWindows": [{"kind": "deny"}]});
    hub.put(PROJECT, json!({"metadata": {"namespace": "argocd", "name": "p"}, "spec": spec}));
    let annotations = json!({windlass_model::resource::WITHHELD_ANNOTATION: "1"});
    hub.put(SET, json!({"metadata": {"name": "s", "annotations": annotations}}));
    let metadata = json!({"name": "x", "labels": {"argocd.argoproj.io/secret-type": "repository"}});
    hub.put(
        "/api/v1/namespaces/argocd/secrets/x",
        json!({"metadata": metadata, "data": {"url": "aHR0cHM6Ly9naXQveA=="}}),
    );
    hub
}

/// Returns a forecast that deletes a claim.
fn harmful(claim: &str) -> Value {
    let resource = |name: &str, action: &str, reason: &str| {
        json!({"group": "", "kind": "PersistentVolumeClaim", "namespace": "web", "name": name, "action": action,
            "mayHoldData": true, "reason": reason})
    };
    json!({
        "summary": {"updated": 3, "dataDeletions": 1},
        "groups": [{
            "action": "Update", "revision": "0123456789abcdef", "wait": "the cluster is offline", "count": 2, "clusters": 2,
            "applications": [{"name": "argocd/a", "cluster": "c"}],
            "resources": [resource(claim, "Delete", ""), resource("logs", "Keep", "it has Prune=false")],
        }],
        "hidden": {"applications": 1, "deletedResources": 2},
        "bypasses": [{"message": "the freeze \u{1b}[2J", "objects": ["Application argocd/a"], "count": 1}],
        "harmful": true, "confirmation": claim,
    })
}

async fn on_terminal(hub: &Hub, line: &str, answers: &'static str) -> CommandResult {
    run_with(words(hub, line), Some(answers)).await
}

#[tokio::test]
async fn a_dry_run_prints_one_forecast_and_changes_nothing() {
    for line in COMMANDS {
        let hub = fleet().await;
        hub.set_forecasts(&[harmful("data")]);
        let ended = run(&hub, &format!("{line} --dry-run")).await;
        assert!(ended.code == 0 && ended.stdout.contains("web/data"), "{line}: {ended:?}");
        assert_eq!((hub.forecasts().len(), hub.writes()), (1, Vec::new()), "{line}");
    }
}

#[tokio::test]
async fn a_declined_forecast_changes_nothing() {
    for line in COMMANDS.into_iter().chain(["app sync a b", "proj create q"]) {
        let hub = fleet().await;
        hub.set_forecasts(&[harmful("data")]);
        let ended = on_terminal(&hub, line, "n\n").await;
        assert_eq!((ended.code, ended.stderr.matches(QUESTION).count()), (1, 1), "{line}: {ended:?}");
        assert!(ended.stderr.contains("web/data") && hub.writes().is_empty(), "{line}: {:?}", hub.writes());
    }
}

#[tokio::test]
async fn a_forecast_names_every_kind_of_effect() {
    let hub = fleet().await;
    hub.set_forecasts(&[harmful("data")]);
    let text = run(&hub, "app delete a --dry-run").await.stdout;
    let expected = "\
Update 2 Applications on 2 clusters, at revision 0123456789ab:
  argocd/a on c and 1 more
  Waits: the cluster is offline
  Delete   PersistentVolumeClaim web/data, which may contain data
  Keep     PersistentVolumeClaim web/logs (stays in the cluster): it has Prune=false

Not listed:
  1 Application that you may not read: 0 to delete, 2 resources to delete or recreate (0 with data), 0 bypassed safeguards

Bypassed safeguards:
  Application argocd/a: the freeze ";
    assert!(text.starts_with(expected) && !text.contains('\u{1b}'), "{text}");
    assert!(text.ends_with("3 to update, 0 to delete. 1 deleted resource may contain data.\n"), "{text}");
    let json: Value = serde_json::from_str(&run(&hub, "app rollback a 1 --dry-run -o json").await.stdout).unwrap();
    assert_eq!(json["confirmation"], "data");
}

#[tokio::test]
async fn a_dry_run_fails_if_the_hub_would_refuse() {
    let hub = fleet().await;
    hub.set_forecasts(&[json!({"refusals": [{"request": 1, "code": 403, "message": "permission denied"}]})]);
    let ended = run(&hub, "app delete a b --dry-run").await;
    let refusal = ended.stdout.lines().find(|line| line.ends_with("permission denied")).unwrap_or_default();
    assert!(ended.code == 1 && refusal.contains("applications/b"), "{ended:?}");
}

#[tokio::test]
async fn a_bulk_command_asks_once_and_binds_every_request() {
    for line in ["app delete a b", "app sync a b --async"] {
        let hub = fleet().await;
        hub.set_forecasts(&[harmful("data")]);
        let ended = on_terminal(&hub, line, "y\n").await;
        assert_eq!((ended.code, ended.stderr.matches(QUESTION).count()), (0, 1), "{line}: {ended:?}");
        assert_eq!(Vec::from_iter(hub.forecasts().iter().map(Vec::len)), [2], "{line}");
        assert_eq!((hub.confirmations(), hub.writes().len()), (vec!["data".to_owned(); 2], 2), "{line}");
    }
}

#[tokio::test]
async fn a_changed_effect_needs_a_new_confirmation() {
    for (first, answers, questions, is_deleted) in
        [(harmful("data"), "y\nn\n", 2, false), (harmful("data"), "y\ny\n", 2, true), (json!({}), "n\n", 1, false)]
    {
        let hub = fleet().await;
        hub.set_forecasts(&[first, harmful("archive")]);
        let ended = on_terminal(&hub, "app delete a", answers).await;
        assert!(ended.stderr.contains("web/archive"), "{ended:?}");
        assert_eq!((ended.stderr.matches(QUESTION).count(), ended.code == 0), (questions, is_deleted), "{ended:?}");
        assert_eq!(hub.object(&format!("{APPS}/a")).is_none(), is_deleted);
    }
}

#[tokio::test]
async fn a_write_conflict_repeats_the_request_but_not_the_question() {
    let hub = fleet().await;
    hub.set_forecasts(&[harmful("data")]);
    hub.put_after_read(&format!("{APPS}/a"), app("a", "OutOfSync", "Progressing"));
    let ended = on_terminal(&hub, "app sync a --async", "y\n").await;
    assert_eq!((ended.code, ended.stderr.matches(QUESTION).count()), (0, 1), "{ended:?}");
    assert_eq!(hub.confirmations(), ["data", "data"]);
    assert_eq!(hub.forecasts()[0][0]["body"]["metadata"], json!({}));
}

#[tokio::test]
async fn a_harmless_forecast_asks_nothing() {
    let hub = fleet().await;
    let ended = on_terminal(&hub, "cluster set c --label a=b", "").await;
    assert_eq!((ended.code, ended.stderr.as_str()), (0, ""), "{ended:?}");
    assert_eq!(hub.object(CLUSTER).unwrap()["metadata"]["labels"]["a"], "b");
}

#[tokio::test]
async fn scripts_send_their_requests_directly() {
    let hub = fleet().await;
    hub.set_forecasts(&[harmful("data")]);
    assert_eq!(run(&hub, "cluster set c --label a=b").await.code, 0);
    assert_eq!(run(&hub, "app delete a").await.code, 2, "a deletion needs --yes");
    assert_eq!(on_terminal(&hub, "app delete a --yes", "").await.code, 0);
    assert_eq!((hub.forecasts().len(), hub.confirmations().len(), hub.writes().len()), (0, 0, 2));
}

#[tokio::test]
async fn a_failed_forecast_names_the_way_out() {
    let hub = fleet().await;
    hub.set_forecasts(&[json!("no forecast")]);
    let ended = on_terminal(&hub, "cluster rm c", "y\n").await;
    assert!(ended.code == 1 && ended.error.contains("--yes") && hub.writes().is_empty(), "{ended:?}");
}

#[tokio::test]
async fn a_command_with_its_own_dry_run_adds_the_forecast_on_stderr() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("cluster.json");
    let cluster = json!({"apiVersion": "windlass.io/v1alpha1", "kind": "Cluster", "metadata": {"name": "c"}});
    std::fs::write(&file, cluster.to_string()).unwrap();
    for line in ["app sync a --async", "proj create q", &format!("apply -f {}", file.display())] {
        let hub = fleet().await;
        hub.set_forecasts(&[harmful("data")]);
        let ended = on_terminal(&hub, &format!("{line} --dry-run"), "").await;
        assert!(ended.code == 0 && ended.stderr.contains("web/data"), "{line}: {ended:?}");
        assert!(!ended.stdout.contains("web/data") && !ended.stderr.contains(QUESTION), "{line}: {ended:?}");
        assert!(!json!(hub.forecasts()).to_string().contains("dryRun"), "{line}: the real requests are forecast");
    }
}

#[tokio::test]
async fn a_lost_destination_needs_a_confirmation_even_in_a_script() {
    let hub = fleet().await;
    let denial = json!({"type": "Denied", "message": "no", "objects": ["Application argocd/a"], "count": 1});
    hub.set_forecasts(&[json!({"problems": [denial]})]);
    let line = "proj set p --dest c,web --src other";
    let ended = run(&hub, line).await;
    assert!(ended.code == 2 && ended.stderr.contains("argocd/a"), "{ended:?}");
    assert_eq!(Vec::from_iter(hub.forecasts()[0][0]["body"]["spec"].as_object().unwrap().keys()), ["destinations"]);
    assert_eq!(on_terminal(&hub, line, "n\n").await.stderr.matches(QUESTION).count(), 1);
    assert!(hub.writes().is_empty());
    assert_eq!(run(&hub, &format!("{line} --yes")).await.code, 0);
}

#[tokio::test]
async fn an_undeletion_reads_as_a_restore() {
    let group = json!({"action": "Create", "count": 1, "clusters": 1, "resources": [], "applications": []});
    let created = "app create n --repo https://git/x --path n --dest-name c --validate=false";
    for (line, verb) in [("app undelete a", "Restore"), ("appset undelete s a", "Restore"), (created, "Create")] {
        let hub = fleet().await;
        hub.set_forecasts(&[json!({"summary": {"created": 1}, "groups": [group]})]);
        let text = run(&hub, &format!("{line} --dry-run")).await.stdout;
        let total = format!("1 to {}", verb.to_lowercase());
        assert!(text.starts_with(&format!("{verb} 1 Application")) && text.contains(&total), "{line}: {text}");
    }
}
