//! Tests the output, API requests and exit codes of commands against a fake hub.

use clap::Parser as _;
use serde_json::{Value, json};
use windlass_formats::json;

use super::{
    Captured,
    api::{Hub, TOKEN},
    captured,
};
use crate::{args::Arguments, command, failure};

pub(super) const APPS: &str = "/apis/argoproj.io/v1alpha1/namespaces/argocd/applications";
const CLUSTERS: &str = "/apis/windlass.io/v1alpha1/clusters";

/// The result of running a command: exit code, stdout (`data`), stderr (`talk`) and error message.
#[derive(Debug)]
pub(super) struct CommandResult {
    pub(super) code: u8,
    pub(super) stdout: String,
    pub(super) stderr: String,
    pub(super) error: String,
}

pub(super) async fn run(hub: &Hub, line: &str) -> CommandResult {
    run_words(words(hub, line)).await
}

/// Returns the arguments for running `line` against the fake hub.
pub(super) fn words(hub: &Hub, line: &str) -> Vec<String> {
    let server =
        [format!("--server={}", hub.url), format!("--token={TOKEN}"), "--kubeconfig=/nonexistent/config".to_owned()];
    std::iter::once("windlass").chain(line.split_whitespace()).map(str::to_owned).chain(server).collect()
}

pub(super) async fn run_words(words: Vec<String>) -> CommandResult {
    run_with(words, None).await
}

/// Runs a command. With `answers`, it has a terminal on which the user types these lines.
pub(super) async fn run_with(words: Vec<String>, answers: Option<&'static str>) -> CommandResult {
    windlass_transport::install_crypto_provider();
    let arguments = Arguments::try_parse_from(words).unwrap();
    let (mut output, data, talk): (_, Captured, Captured) = captured();
    if let Some(answers) = answers {
        output = output.with_answers(answers);
    }
    let limit = std::time::Duration::from_secs(60);
    let result = tokio::time::timeout(limit, command::run(arguments, &mut output)).await.expect("a command hangs");
    let (code, error) = match &result {
        Ok(()) => (0, String::new()),
        Err(error) => (failure::code(error).unwrap_or_default(), format!("{error:#}")),
    };
    CommandResult { code, stdout: data.text(), stderr: talk.text(), error }
}

pub(super) fn app(name: &str, sync: &str, health: &str) -> Value {
    json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "Application",
        "metadata": {"namespace": "argocd", "name": name, "uid": name},
        "spec": {"project": "shop", "destination": {"name": "eu-1", "namespace": "web"},
            "source": {"repoURL": "https://git/x", "path": name, "targetRevision": "main"}},
        "status": {"sync": {"status": sync, "revision": "0123456789abcdef"}, "health": {"status": health},
            "resources": [{"kind": "Service", "namespace": "web", "name": "web", "status": sync}]},
    })
}

/// A fake hub reaction that leaves written objects unchanged.
pub(super) fn idle(_: &mut Value) {}

/// A fake hub reaction that completes each requested operation successfully.
pub(super) fn succeed(object: &mut Value) {
    finish(object, "Succeeded", "successfully synced");
}

/// A fake hub reaction that fails each requested operation.
fn fail(object: &mut Value) {
    finish(object, "Failed", "one object was refused");
}

fn finish(object: &mut Value, phase: &str, message: &str) {
    if json::remove(object, &["operation"]).is_none() {
        return;
    }
    let sync = if phase == "Succeeded" { "Synced" } else { "OutOfSync" };
    json::set(object, &["status", "sync", "status"], json!(sync));
    let state = json!({"phase": phase, "message": message, "startedAt": "2026-01-01T00:00:00Z",
    "finishedAt": "2026-01-01T00:00:02Z", "syncResult": {"revision": "0123456789abcdef", "resources": [
        {"kind": "Service", "namespace": "web", "name": "web", "status": "Synced", "message": "configured"},
        {"kind": "Service", "namespace": "web", "name": "old", "status": "Pruned", "message": "pruned"},
    ]}});
    json::set(object, &["status", "operationState"], state);
}

pub(super) async fn hub(reaction: fn(&mut Value), apps: &[Value]) -> Hub {
    let hub = Hub::start(reaction).await;
    for app in apps {
        hub.put(&format!("{APPS}/{}", json::text(app, &["metadata", "name"])), app.clone());
    }
    hub
}

#[tokio::test]
async fn app_list_prints_argos_table() {
    let hub = hub(idle, &[app("b", "OutOfSync", "Degraded"), app("a", "Synced", "Healthy")]).await;
    let ended = run(&hub, "app list").await;
    let expected = "\
NAME      CLUSTER  NAMESPACE  PROJECT  STATUS     HEALTH    SYNCPOLICY  CONDITIONS
argocd/a  eu-1     web        shop     Synced     Healthy   Manual      <none>
argocd/b  eu-1     web        shop     OutOfSync  Degraded  Manual      <none>
";
    assert_eq!((ended.code, ended.stdout.as_str()), (0, expected), "{ended:?}");
    assert_eq!(run(&hub, "app list -o name").await.stdout, "argocd/a\nargocd/b\n");
    assert_eq!(run(&hub, "app list -o name --path b").await.stdout, "argocd/b\n");
    assert_eq!(run(&hub, "app list -o name --project other").await.stdout, "");
    assert!(run(&hub, "app list -o wide").await.stdout.contains("https://git/x  a     main    0123456   <none>\n"));
    let list: Value = serde_json::from_str(&run(&hub, "app list -o json").await.stdout).unwrap();
    assert_eq!(list.as_array().map(Vec::len), Some(2));
}

#[tokio::test]
async fn a_selector_that_matches_no_application_is_named() {
    let empty = hub(idle, &[]).await;
    for line in ["app list -l team=shpo -o name", "app list -A -l team=shpo -o name"] {
        let ended = run(&empty, line).await;
        assert_eq!((ended.code, ended.stdout.as_str()), (0, ""), "{line}: {ended:?}");
        assert!(ended.stderr.starts_with("Warning: ") && ended.stderr.contains("team=shpo"), "{line}: {ended:?}");
    }
    for line in ["app sync -l team=shpo", "app wait -l team=shpo", "app delete -l team=shpo -y"] {
        let ended = run(&empty, line).await;
        assert!(ended.code == 1 && ended.error.contains("team=shpo"), "{line}: {ended:?}");
    }
    let filled = hub(idle, &[app("a", "Synced", "Healthy")]).await;
    assert!(run(&filled, "app list --project other").await.stderr.starts_with("Warning: "));
    assert_eq!(run(&filled, "app list --project shop").await.stderr, "");
}

#[tokio::test]
async fn app_get_prints_a_summary_and_fails_for_a_missing_application() {
    let hub = hub(idle, &[app("a", "Synced", "Healthy")]).await;
    let ended = run(&hub, "app get argocd/a").await;
    assert_eq!(ended.code, 0);
    assert!(ended.stdout.contains("Sync Status:        Synced to main (0123456)\n"), "{}", ended.stdout);
    assert!(ended.stdout.ends_with("       Service  web        web   Synced\n"), "{}", ended.stdout);
    let ended = run(&hub, "app get b").await;
    assert_eq!(ended.code, 1);
    assert!(ended.error.contains("not found"), "{}", ended.error);
}

#[tokio::test]
async fn app_get_refresh_waits_for_the_hub() {
    fn refreshed(object: &mut Value) {
        json::remove(object, &["metadata", "annotations"]);
        json::set(object, &["status", "sync", "status"], json!("OutOfSync"));
    }
    let hub = hub(refreshed, &[app("a", "Synced", "Healthy")]).await;
    let ended = run(&hub, "app get a --hard-refresh").await;
    assert_eq!(ended.code, 0, "{ended:?}");
    assert!(ended.stdout.contains("OutOfSync from main"), "{}", ended.stdout);
}

#[tokio::test]
async fn app_sync_exits_with_the_result_of_its_operation() {
    let good = hub(succeed, &[app("a", "OutOfSync", "Healthy"), app("b", "OutOfSync", "Healthy")]).await;
    let ended = run(&good, "app sync a b --prune").await;
    assert_eq!(ended.code, 0, "{ended:?}");
    assert_eq!(ended.stdout.matches("Phase:              Succeeded").count(), 2);
    assert!(ended.stderr.starts_with("TIMESTAMP "), "{}", ended.stderr);
    assert!(ended.stdout.contains("       Service  web        old   Pruned"), "{}", ended.stdout);
    let bad = hub(fail, &[app("a", "OutOfSync", "Healthy")]).await;
    let ended = run(&bad, "app sync a").await;
    assert_eq!(ended.code, 1);
    assert!(ended.error.contains("phase Failed: one object was refused"), "{}", ended.error);
    let ended = run(&bad, "app sync --project nobodys").await;
    assert_eq!(ended.code, 1);
    assert!(ended.error.contains("no Application"), "{}", ended.error);
}

#[tokio::test]
async fn app_sync_turns_its_flags_into_an_operation() {
    let hub = hub(idle, &[app("a", "OutOfSync", "Healthy")]).await;
    let line = "app sync a --async --prune --dry-run --force --revision v2 --resource :Service:web --server-side";
    let ended = run(&hub, line).await;
    assert_eq!((ended.code, ended.stdout.as_str()), (0, ""), "{ended:?}");
    let operation = hub.object(&format!("{APPS}/a")).unwrap()["operation"].clone();
    let sync = json!({
        "prune": true, "dryRun": true, "revision": "v2", "syncOptions": ["ServerSideApply=true"],
        "syncStrategy": {"hook": {"force": true}},
        "resources": [{"group": "", "kind": "Service", "namespace": "web", "name": "web"}],
    });
    assert_eq!(operation["sync"], sync);
    let ended = run(&hub, "app sync a").await;
    assert_eq!(ended.code, 1, "an operation is already pending");
    assert!(ended.error.contains("windlass app wait --operation argocd/a"), "{}", ended.error);
}

#[tokio::test]
async fn app_wait_ends_when_the_watch_reports_the_state() {
    let hub = hub(idle, &[app("a", "OutOfSync", "Progressing")]).await;
    let change = async {
        hub.watched().await;
        hub.put(&format!("{APPS}/a"), app("a", "Synced", "Healthy"));
    };
    let (ended, ()) = tokio::join!(run(&hub, "app wait a --sync --health --timeout 60"), change);
    assert_eq!(ended.code, 0, "{ended:?}");
    assert!(ended.stdout.contains("Health Status:      Healthy"), "{}", ended.stdout);
}

/// Runs a command that is expected to time out. On a busy machine, a short timeout can expire before the hub has
/// responded, so the command is repeated with longer ones until its result `is_complete`.
async fn run_with_short_timeout(hub: &Hub, line: &str, is_complete: impl Fn(&CommandResult) -> bool) -> CommandResult {
    for seconds in [1, 4] {
        let result = run(hub, &format!("{line} --timeout {seconds}")).await;
        if is_complete(&result) {
            return result;
        }
    }
    run(hub, &format!("{line} --timeout 30")).await
}

#[tokio::test]
async fn app_wait_times_out_and_reports_the_current_state() {
    let hub = hub(idle, &[app("a", "Synced", "Degraded")]).await;
    let ended = run_with_short_timeout(&hub, "app wait a", |result| result.error.contains("health Degraded")).await;
    assert_eq!(ended.code, 1);
    assert!(ended.error.contains("argocd/a: sync Synced, health Degraded, operation none"), "{}", ended.error);
    assert_eq!(run(&hub, "app wait a --degraded --timeout 60").await.code, 0);
    let ended = run(&hub, "app wait nobody --timeout 60").await;
    assert_eq!(ended.code, 1);
    assert!(ended.error.contains("argocd/nobody") && ended.error.contains("does not exist"), "{}", ended.error);
}

#[tokio::test]
async fn app_wait_and_app_get_name_a_cluster_that_no_agent_has_joined() {
    let hub = hub(idle, &[app("a", "OutOfSync", "Missing")]).await;
    let cluster = |phase: &str| json!({"metadata": {"name": "eu-1"}, "status": {"phase": phase}});
    let names_cause = |text: &str| text.contains("cluster eu-1") && text.contains("agent");
    for (phase, is_expected) in [("Pending", true), ("Connected", false)] {
        hub.put(&format!("{CLUSTERS}/eu-1"), cluster(phase));
        let is_complete = |result: &CommandResult| {
            result.error.contains("health Missing") && (!is_expected || names_cause(&result.stderr))
        };
        let waited = run_with_short_timeout(&hub, "app wait a --health", is_complete).await;
        assert_eq!(waited.code, 1, "{waited:?}");
        assert_eq!(names_cause(&waited.error), is_expected, "{waited:?}");
        assert_eq!(names_cause(&waited.stderr), is_expected, "the cause is printed before the timeout: {waited:?}");
        let shown = run(&hub, "app get a").await;
        assert_eq!((shown.code, names_cause(&shown.stderr)), (0, is_expected), "{shown:?}");
    }
}

#[tokio::test]
async fn app_wait_delete_ends_when_the_application_is_deleted() {
    let hub = hub(idle, &[app("a", "Synced", "Healthy")]).await;
    let change = async {
        hub.watched().await;
        hub.remove(&format!("{APPS}/a"));
    };
    let (ended, ()) = tokio::join!(run(&hub, "app wait a --delete --timeout 60"), change);
    assert_eq!(ended.code, 0, "{ended:?}");
}

#[tokio::test]
async fn app_delete_is_one_request_and_needs_a_yes() {
    let hub = hub(idle, &[app("a", "Synced", "Healthy")]).await;
    let ended = run(&hub, "app delete a").await;
    assert_eq!(ended.code, 2, "{ended:?}");
    assert!(hub.writes().is_empty());
    let ended = run(&hub, "app delete a --yes --cascade=background --wait").await;
    assert_eq!((ended.code, ended.stdout.as_str()), (0, "application 'argocd/a' deleted\n"), "{ended:?}");
    let cascading = "DELETE /api/v1/applications/a?appNamespace=argocd&cascade=true&propagationPolicy=background";
    assert_eq!(hub.writes(), [cascading]);
    let mut finalized = app("b", "Synced", "Healthy");
    json::set(&mut finalized, &["metadata", "finalizers"], json!(["resources-finalizer.argocd.argoproj.io"]));
    hub.put(&format!("{APPS}/b"), finalized);
    assert_eq!(run(&hub, "app delete b -y --cascade=false").await.code, 0);
    assert_eq!(hub.writes(), [cascading.to_owned(), format!("DELETE {APPS}/b")]);
}

#[tokio::test]
async fn app_delete_warns_about_resources_on_a_disconnected_cluster() {
    let mut silent = app("a", "Unknown", "Unknown");
    let silence = "no word from the agent of cluster north since 2026-01-01T00:00:00Z";
    json::set(&mut silent, &["status", "health", "message"], json!(silence));
    let hub = hub(idle, &[silent.clone(), app("b", "Synced", "Healthy")]).await;
    let talk = run(&hub, "app delete a b -y").await.stderr;
    assert!(talk.starts_with("argocd/a: ") && talk.contains(silence), "{talk}");
    assert_eq!(talk.lines().count(), 1, "the cluster of argocd/b is reachable: {talk}");
    hub.put(&format!("{APPS}/a"), silent);
    assert_eq!(run(&hub, "app delete a -y --cascade=false").await.stderr, "", "no resources are to be deleted");
}

#[tokio::test]
async fn a_bad_token_and_no_hub_are_explained() {
    let hub = hub(idle, &[]).await;
    let words = ["windlass", "app", "list", "--token=bad", "--kubeconfig=/nonexistent/config"].map(str::to_owned);
    let ended = run_words(words.into_iter().chain([format!("--server={}", hub.url)]).collect()).await;
    assert_eq!(ended.code, 1);
    assert!(ended.error.contains("windlass login"), "{}", ended.error);
    let words = ["windlass", "app", "list", "--token=t", "--server=http://127.0.0.1:1", "--kubeconfig=/nonexistent"];
    let ended = run_words(words.map(str::to_owned).to_vec()).await;
    assert_eq!(ended.code, 1);
    assert!(ended.error.contains("cannot reach the hub at http://127.0.0.1:1"), "{}", ended.error);
}

#[tokio::test]
async fn cluster_add_prints_a_command_a_manifest_or_json() {
    let hub = hub(idle, &[]).await;
    let ended = run(&hub, "cluster add eu-1 --label region=eu --server-url https://eu:6443").await;
    assert_eq!(ended.code, 0, "{ended:?}");
    assert!(
        ended.stdout.starts_with("windlass-agent --hub hub:7443 --root-pin sha256:aa --token wj.1 "),
        "{}",
        ended.stdout
    );
    let cluster = hub.object(&format!("{CLUSTERS}/eu-1")).unwrap();
    assert_eq!(cluster["metadata"]["labels"], json!({"region": "eu"}));
    assert_eq!(cluster["spec"], json!({"servers": ["https://eu:6443"]}));
    let ended = run(&hub, "cluster add eu-1").await;
    assert_eq!(ended.code, 1);
    assert!(ended.error.contains("--upsert"), "{}", ended.error);
    let ended = run(&hub, "cluster add eu-1 --upsert --expires 2h -o json").await;
    let token: Value = serde_json::from_str(&ended.stdout).unwrap();
    assert_eq!(token["status"]["asked"], json!(7200));
    let ended = run(&hub, "cluster add eu-1 --upsert --manifest --hub other:7443 --image x/y:1").await;
    assert!(ended.stdout.contains("kind: Deployment") && ended.stdout.contains("other:7443"), "{}", ended.stdout);
    assert_eq!(run(&hub, "cluster rm eu-1").await.code, 2);
    assert_eq!(run(&hub, "cluster rm eu-1 --yes").await.stdout, "cluster 'eu-1' removed\n");
}

#[tokio::test]
async fn apply_reports_created_configured_and_unchanged() {
    let hub = hub(idle, &[]).await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("app.yaml");
    let text = |target: &str, extra: &str| {
        format!(
            "apiVersion: argoproj.io/v1alpha1\nkind: Application\nmetadata: {{name: a}}\nspec:\n  project: default\n  \
             source: {{repoURL: r, targetRevision: {target}{extra}}}\n"
        )
    };
    let apply = format!("apply -f {}", folder.path().display());
    std::fs::write(&file, text("main", ", path: x")).unwrap();
    assert_eq!(run(&hub, &format!("{apply} --dry-run")).await.stdout, "application.argoproj.io/a created (dry run)\n");
    assert_eq!(run(&hub, &apply).await.stdout, "application.argoproj.io/a created\n");
    assert_eq!(run(&hub, &apply).await.stdout, "application.argoproj.io/a unchanged\n");
    let place = format!("{APPS}/a");
    let mut theirs = hub.object(&place).unwrap();
    json::set(&mut theirs, &["spec", "revisionHistoryLimit"], json!(3));
    hub.put(&place, theirs);
    std::fs::write(&file, text("v2", "")).unwrap();
    assert_eq!(run(&hub, &apply).await.stdout, "application.argoproj.io/a configured\n");
    let spec = hub.object(&place).unwrap()["spec"].clone();
    let source = json!({"repoURL": "r", "targetRevision": "v2"});
    assert_eq!(spec, json!({"project": "default", "source": source, "revisionHistoryLimit": 3}));

    let mut going = hub.object(&place).unwrap();
    json::set(&mut going, &["metadata", "deletionTimestamp"], json!("2026-01-01T00:00:00Z"));
    json::set(&mut going, &["metadata", "finalizers"], json!(["resources-finalizer.argocd.argoproj.io"]));
    hub.put(&place, going);
    for target in ["v2", "v3"] {
        std::fs::write(&file, text(target, "")).unwrap();
        let ended = run(&hub, &apply).await;
        assert_eq!((ended.code, ended.stdout.as_str()), (1, ""), "{ended:?}");
        assert!(ended.error.contains("application/a is being deleted"), "{}", ended.error);
    }
}

#[tokio::test]
async fn apply_continues_after_an_unsupported_kind() {
    let hub = hub(idle, &[]).await;
    let folder = tempfile::tempdir().unwrap();
    let text = "apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: d}\n---\napiVersion: argoproj.io/v1alpha1\nkind: \
                AppProject\nmetadata: {name: p}\nspec: {}\n---\napiVersion: v1\nkind: Namespace\nmetadata: {name: ns}\n";
    std::fs::write(folder.path().join("all.yaml"), text).unwrap();
    let ended = run(&hub, &format!("apply -f {}", folder.path().display())).await;
    assert_eq!(ended.code, 1);
    assert_eq!(ended.stdout, "namespace/ns created\nappproject.argoproj.io/p created\n");
    assert!(["all.yaml:1", "Deployment", "apps/v1"].iter().all(|fact| ended.error.contains(fact)), "{}", ended.error);
}

#[tokio::test]
async fn login_writes_a_context_that_works() {
    let hub = hub(idle, &[app("a", "Synced", "Healthy")]).await;
    let folder = tempfile::tempdir().unwrap();
    let config = format!("--kubeconfig={}", folder.path().join("config").display());
    let line = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).chain([config.clone()]).collect::<Vec<_>>();
    let bad = run_words(line(&["windlass", "login", &hub.url, "--token=bad"])).await;
    assert_eq!(bad.code, 1);
    assert!(bad.error.contains(&hub.url) && bad.error.contains("administrator"), "{}", bad.error);
    let ended = run_words(line(&["windlass", "login", &hub.url, "--token", TOKEN])).await;
    assert_eq!((ended.code, ended.stdout.as_str()), (0, "windlass\n"), "{ended:?}");
    assert!(ended.stderr.contains("(v9.9.9)"), "{}", ended.stderr);
    let ended = run_words(line(&["windlass", "app", "list", "-o", "name"])).await;
    assert_eq!(ended.stdout, "argocd/a\n", "{ended:?}");
}

#[tokio::test]
async fn an_anonymous_reader_is_not_logged_in() {
    let hub = hub(idle, &[]).await;
    let review = json!({"status": {"userInfo": {"username": "system:anonymous"}}});
    hub.put("/apis/authentication.k8s.io/v1/selfsubjectreviews", review);
    assert_eq!(run(&hub, "account get-user-info").await.stdout, "Logged In: false\n");

    let folder = tempfile::tempdir().unwrap();
    let config = folder.path().join("config");
    let words = ["windlass", "login", &hub.url, "--token", TOKEN, "--kubeconfig", config.to_str().unwrap()];
    let ended = run_words(words.map(str::to_owned).to_vec()).await;
    assert!(ended.code == 1 && ended.error.contains("anonymous") && !config.exists(), "{ended:?}");
}

#[tokio::test]
async fn hub_status_without_a_leader_is_a_failure() {
    let hub = hub(idle, &[]).await;
    let place = "/apis/windlass.io/v1alpha1/hubstatus";
    let one =
        json!({"node": 1, "name": "n1", "kind": "voter", "up": true, "leader": true, "address": "a:1", "applied": 7});
    let status = json!({"status": {"node": 1, "leader": 1, "hubs": [one]}});
    hub.put(place, status);
    let ended = run(&hub, "hub status").await;
    assert_eq!(ended.code, 0, "{ended:?}");
    assert!(
        ended.stdout.ends_with(
            "NODE  NAME  KIND   UP   LEADER  APPLIED  SESSIONS  ADDRESS\n1     n1    voter  yes  yes     7                  a:1\n"
        ),
        "{}",
        ended.stdout
    );
    hub.put(place, json!({"status": {"node": 1, "leader": null}}));
    assert_eq!(run(&hub, "hub status").await.code, 1);
}

#[tokio::test]
async fn appset_create_changes_only_with_upsert() {
    let hub = hub(idle, &[]).await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("set.yaml");
    let text = |limit: u32| {
        format!(
            "apiVersion: argoproj.io/v1alpha1\nkind: ApplicationSet\nmetadata: {{name: s}}\nspec:\n  generators: []\n  \
             template: {{spec: {{revisionHistoryLimit: {limit}}}}}\n"
        )
    };
    std::fs::write(&file, text(1)).unwrap();
    let create = format!("appset create -f {}", file.display());
    assert_eq!(run(&hub, &create).await.stdout, "ApplicationSet 'argocd/s' created\n");
    assert_eq!(run(&hub, &create).await.stdout, "ApplicationSet 'argocd/s' unchanged\n");
    std::fs::write(&file, text(2)).unwrap();
    assert_eq!(run(&hub, &create).await.code, 1);
    assert_eq!(run(&hub, &format!("{create} --upsert")).await.stdout, "ApplicationSet 'argocd/s' updated\n");
    let ended = run(&hub, &format!("appset generate -f {} -o json", file.display())).await;
    assert!(ended.stdout.contains("\"generated\""), "{ended:?}");
}
