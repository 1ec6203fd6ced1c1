//! Tests of the `rollout` commands when an owner has several rollouts at once.

use serde_json::{Value, json};
use windlass_formats::json;

use super::{api::Hub, commands::run};

const ROLLOUTS: &str = "/apis/windlass.io/v1alpha1/namespaces/argocd/rollouts";

/// The phase and `waitingFor` of a rollout, whether it was released, and the decisions that it accepts.
type State<'a> = (&'a str, &'a str, bool, &'a [&'a str]);

const SUCCEEDED: State<'_> = ("Succeeded", "", true, &["rollback"]);
const APPROVAL: State<'_> = ("Paused", "Approval", true, &["approve", "promote", "abort", "rollback", "emergency"]);
const QUEUED: State<'_> = ("Pending", "Rollout", false, &["promote", "abort", "rollback", "emergency", "pause"]);
const UNDONE: State<'_> = ("RolledBack", "", true, &["retry"]);

/// Starts a hub with the rollouts r1, r2 and so on. The commit of r1 is `abcd1...`.
async fn hub(states: &[State<'_>]) -> Hub {
    let hub = Hub::start(|_| ()).await;
    // Older rollouts are written last, so that only their numbers give the order.
    for (index, (phase, waiting_for, released, decisions)) in states.iter().enumerate().rev() {
        let number = index + 1;
        let mut status = json!({"phase": phase, "number": number, "released": released, "stepName": "fleet"});
        if !waiting_for.is_empty() {
            status["waitingFor"] = json!(waiting_for);
        }
        let rollout = json!({
            "metadata": {"name": format!("r{number}"), "namespace": "argocd"}, "status": status,
            "spec": {"ownerKind": "ApplicationSet", "owner": "argocd/shop", "revision": format!("abcd{number}0000000ffff")},
        });
        hub.put(&format!("{ROLLOUTS}/r{number}"), rollout);
        explain(&hub, number, json!({"phase": phase, "decisions": decisions, "undone": 0, "newerStarting": false}));
    }
    hub
}

fn explain(hub: &Hub, number: usize, status: Value) {
    hub.put(&format!("{ROLLOUTS}/r{number}/explanation"), json!({"status": status}));
}

/// Returns the decisions that were sent, each as `ROLLOUT DECISION`.
fn decisions(hub: &Hub) -> Vec<String> {
    let decision = |write: &String| {
        let name = write.rsplit('/').next().unwrap();
        let rollout = hub.object(&format!("{ROLLOUTS}/{name}")).unwrap();
        format!("{name} {}", json::text(&rollout, &["metadata", "annotations", "windlass.io/decision"]))
    };
    hub.writes().iter().map(decision).collect()
}

#[tokio::test]
async fn each_decision_goes_to_the_rollout_that_it_makes_sense_for() {
    let soaking: State<'_> = ("Progressing", "Soak", true, &["promote", "rollback"]);
    let (halted, first_install) = (("Degraded", "Decision", true, &["skip"][..]), ("Succeeded", "", true, &[][..]));
    let (partly_undone, undoing) = (("RolledBack", "", true, &["rollback"][..]), ("Degraded", "", true, &[][..]));
    let cases: [(&[State<'_>], &str, &str); 14] = [
        (&[APPROVAL, APPROVAL, soaking], "approve shop", "r2 approve"),
        (&[APPROVAL, APPROVAL], "approve shop --revision abcd1", "r1 approve"),
        (&[APPROVAL, APPROVAL], "approve shop --revision r1", "r1 approve"),
        (&[APPROVAL, APPROVAL], "approve r1", "r1 approve"),
        (&[soaking, QUEUED], "promote shop", "r1 promote"),
        (&[APPROVAL, QUEUED], "promote shop --emergency", "r2 emergency"),
        (&[halted, QUEUED], "skip shop", "r1 skip"),
        (&[APPROVAL, UNDONE], "abort shop", "r1 abort"),
        (&[UNDONE, SUCCEEDED], "retry shop", "r1 retry"),
        (&[SUCCEEDED, SUCCEEDED, QUEUED], "rollback shop", "r2 rollback"),
        (&[SUCCEEDED, partly_undone], "rollback shop", "r2 rollback"),
        // The hub refuses these two. The older rollout must not be undone instead.
        (&[SUCCEEDED, first_install], "rollback shop", "r2 rollback"),
        (&[SUCCEEDED, undoing], "rollback shop", "r2 rollback"),
        (&[SUCCEEDED, SUCCEEDED, APPROVAL], "rollback shop --to abcd1", "r1 rollback-to"),
    ];
    for (states, line, expected) in cases {
        let hub = hub(states).await;
        let ended = run(&hub, &format!("rollout {line}")).await;
        assert_eq!((ended.code, decisions(&hub)), (0, vec![expected.to_owned()]), "{line}: {ended:?}");
    }
}

#[tokio::test]
async fn an_abort_stops_every_unfinished_rollout_of_an_owner_or_only_the_named_one() {
    for (name, expected) in [("shop", &["r3 abort", "r2 abort"][..]), ("r3", &["r3 abort"])] {
        let hub = hub(&[SUCCEEDED, APPROVAL, QUEUED]).await;
        assert_eq!(run(&hub, &format!("rollout abort {name}")).await.code, 0);
        assert_eq!(decisions(&hub), expected);
    }
}

#[tokio::test]
async fn a_rollout_with_an_unverified_image_is_not_chosen_among_several_or_if_it_has_failed() {
    for (states, state, line, is_sent) in [
        (&[APPROVAL, APPROVAL][..], "Unverified", "approve shop", false),
        (&[SUCCEEDED, APPROVAL], "Unverified", "approve shop", true),
        (&[SUCCEEDED, APPROVAL], "Failed", "approve shop", false),
        (&[SUCCEEDED, APPROVAL], "Failed", "promote shop", false),
        (&[APPROVAL, APPROVAL], "Failed", "approve r2", true),
    ] {
        let (hub, path) = (hub(states).await, format!("{ROLLOUTS}/r2"));
        let mut rollout = hub.object(&path).unwrap();
        let image = json!({"repository": "web", "tag": "2"});
        let findings = [json!({"step": "fleet", "image": image, "source": "staging", "state": state})];
        rollout["status"]["unverifiedImages"] = json!({"findings": findings, "needsOverride": state == "Failed"});
        hub.put(&path, rollout);
        let ended = run(&hub, &format!("rollout {line}")).await;
        assert_eq!((ended.code == 0, decisions(&hub).len()), (is_sent, usize::from(is_sent)), "{line}: {ended:?}");
        assert!(format!("{ended:?}").contains("gets the image web:2"), "{line}: {ended:?}");
    }
}

#[tokio::test]
async fn an_unknown_or_ambiguous_revision_sends_no_decision() {
    let hub = hub(&[APPROVAL, APPROVAL]).await;
    for (revision, why) in [("abcd", "matches several rollouts"), ("abcd9", "has no rollout with"), ("a", "has no")] {
        let ended = run(&hub, &format!("rollout approve shop --revision {revision}")).await;
        assert!(ended.code == 1 && ended.error.contains(why), "{ended:?}");
    }
    assert_eq!(run(&hub, "rollout approve r1 --revision abcd2").await.code, 1);
    assert!(hub.writes().is_empty());
}

#[tokio::test]
async fn a_rollback_counts_only_the_applications_that_it_concerns() {
    for line in ["rollout rollback shop", "rollout rollback shop --to r1"] {
        let hub = hub(&[SUCCEEDED, SUCCEEDED]).await;
        explain(&hub, 2, json!({"undone": 1}));
        hub.put_after_read(&format!("{ROLLOUTS}/r2/explanation"), json!({"status": {"undone": 4}}));
        let ended = run(&hub, line).await;
        assert!(ended.stdout.ends_with("\n3 Applications return to an earlier revision\n"), "{ended:?}");
    }
}

#[tokio::test]
async fn a_rollback_of_a_step_reports_what_stays_and_fails_if_a_window_blocks_it() {
    let hub = hub(&[SUCCEEDED, APPROVAL]).await;
    let queued = json!({"count": 1, "names": ["argocd/west"]});
    let steps = json!([
        {"name": "canary", "groups": [{"from": "v3", "applications": 1}]},
        {"name": "fleet", "groups": [{"from": "v2", "to": "v1", "applications": 2}]},
    ]);
    let preview = json!({"steps": steps, "queued": queued, "dependants": {"count": 1, "names": ["argocd/api"]}});
    explain(&hub, 1, json!({"undone": 0, "rollback": {"runningIn": ["fleet"], "queued": queued, "preview": preview}}));
    explain(&hub, 2, json!({"rollback": {"runningIn": ["canary"]}}));
    let unknown = run(&hub, "rollout rollback shop --step flet").await;
    assert!(unknown.code == 1 && unknown.error.contains("canary, fleet"), "{unknown:?}");
    for (flag, sent) in [(" --dry-run", &[][..]), ("", &["r1 rollback-step=fleet"][..])] {
        let ended = run(&hub, &format!("rollout rollback shop --step fleet{flag}")).await;
        assert_eq!(decisions(&hub), sent);
        let steps =
            "step canary is unchanged: 1 Application stays on v3\nstep fleet: 2 Applications return from v2 to v1\n";
        assert!(ended.stdout.contains(steps) && ended.stderr.contains("argocd/api"), "{ended:?}");
        assert!(ended.code == 1 && ended.error.contains("argocd/west"), "{ended:?}");
    }
}

#[tokio::test]
async fn watch_follows_the_latest_change_and_not_an_older_unfinished_one() {
    for (latest, code) in [(UNDONE, 1), (SUCCEEDED, 0)] {
        let ended = run(&hub(&[APPROVAL, latest]).await, "rollout watch shop --timeout 20").await;
        assert!(ended.code == code && ended.stdout.starts_with("argocd/r2 "), "{ended:?}");
    }
}

#[tokio::test]
async fn watch_fails_for_a_success_that_verified_nothing() {
    let hub = hub(&[SUCCEEDED]).await;
    for (proven, code) in [(0, 1), (1, 0)] {
        explain(&hub, 1, json!({"phase": "Succeeded", "steps": [{"members": 2, "proven": proven}]}));
        let ended = run(&hub, "rollout watch shop --timeout 1").await;
        assert_eq!((ended.code, ended.error.contains("no Application runs")), (code, code == 1), "{ended:?}");
    }
}

#[tokio::test]
async fn watch_waits_for_one_step_or_for_every_cluster() {
    let hub = hub(&[APPROVAL]).await;
    let step =
        |name: &str, state: &str, proven: u64| json!({"name": name, "state": state, "members": 2, "proven": proven});
    let steps = [step("skipped", "Done", 0), step("staging", "Done", 1), step("fleet", "Current", 0)];
    let path = format!("{ROLLOUTS}/r1");
    let mut rollout = hub.object(&path).unwrap();
    rollout["status"]["unaffectedSteps"] = json!(["dev"]);
    hub.put(&path, rollout);
    let members = [json!({"application": "argocd/shop-7", "step": "staging", "state": "Unreachable"})];
    for (phase, flags, error) in [
        ("Paused", "--step staging", ""),
        ("Paused", "--step dev", ""),
        ("Paused", "--step fleet", "timed out"),
        ("Paused", "--step skipped", "without a verified Application"),
        ("Paused", "--step stagin", "skipped, staging, fleet"),
        ("Succeeded", "--step staging", ""),
        ("Succeeded", "--all", "argocd/shop-7"),
    ] {
        explain(&hub, 1, json!({"phase": phase, "steps": steps, "members": members}));
        let ended = run(&hub, &format!("rollout watch shop --timeout 1 {flags}")).await;
        assert!((ended.code == 0) == error.is_empty() && ended.error.contains(error), "{flags}: {ended:?}");
    }
}

#[tokio::test]
async fn a_repeated_rollback_leaves_the_earlier_rollout_alone() {
    let hub = hub(&[SUCCEEDED, UNDONE, QUEUED]).await;
    explain(&hub, 1, json!({"rollback": {"runningIn": ["fleet"]}}));
    let members = json!([{"step": "fleet", "state": "Returned"}]);
    explain(&hub, 2, json!({"undone": 1, "members": members, "rollback": {"runningIn": []}}));
    explain(&hub, 3, json!({"rollback": {"runningIn": []}}));
    for line in ["rollout rollback shop", "rollout rollback shop --step fleet"] {
        let ended = run(&hub, line).await;
        assert!(
            ended.code == 0 && ended.stdout.contains("already rolled back") && hub.writes().is_empty(),
            "{ended:?}"
        );
    }
    run(&hub, "rollout rollback r1").await;
    assert_eq!(decisions(&hub), ["r1 rollback"]);
}

#[tokio::test]
async fn get_shows_the_revisions_of_each_step() {
    let hub = hub(&[APPROVAL, SUCCEEDED]).await;
    let waiting = json!({"rollout": "argocd/r1", "revision": "new", "started": false, "waitingFor": "Approval"});
    let pipeline = json!([
        {"name": "canary", "running": [{"revision": "new", "applications": 1}], "rollouts": []},
        {"name": "fleet", "running": [{"revision": "old", "applications": 9}], "rollouts": [waiting]},
    ]);
    explain(&hub, 1, json!({"pipeline": pipeline}));
    let ended = run(&hub, "rollout get shop").await;
    let rows: Vec<String> =
        ended.stdout.lines().map(|it| it.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
    assert!(rows.contains(&"fleet old (9) - new (argocd/r1, waits for an approval)".to_owned()), "{ended:?}");
    let set = json!({"metadata": {"name": "shop", "namespace": "argocd", "uid": "s"}, "spec": {}});
    hub.put("/apis/argoproj.io/v1alpha1/namespaces/argocd/applicationsets/shop", set);
    let set = run(&hub, "appset get shop").await;
    assert!(set.stdout.contains("argocd/r2 is Succeeded") && set.stdout.contains("argocd/r1 is Paused"), "{set:?}");
}

#[tokio::test]
async fn explain_recommends_one_action() {
    let hub = hub(&[UNDONE]).await;
    let rollout = json!({"why": "cause", "ways": [{"command": "first"}, {"command": "second"}]});
    for (mut status, expected) in [
        (
            json!({"fix": "fix or revert the commit"}),
            "Recommended: fix or revert the commit\nOther options:\n    first\n    second\n",
        ),
        (json!({"automatic": false}), "Recommended: first\nOther options:\n    second\n"),
        (json!({"automatic": true}), "No action is needed. Optional: first\n"),
    ] {
        status["rollout"] = rollout.clone();
        explain(&hub, 1, status);
        let ended = run(&hub, "rollout explain shop").await;
        assert!(ended.stdout.contains(&format!("\ncause\n{expected}")), "{ended:?}");
    }
}

#[tokio::test]
async fn diff_prints_each_group_once_and_exits_like_app_diff() {
    let hub = hub(&[APPROVAL, QUEUED]).await;
    assert_eq!(run(&hub, "rollout diff shop").await.code, 20);
    let member = |name: &str| json!({"application": name, "step": "fleet", "cluster": "east", "namespace": "web"});
    let group = json!({
        "applications": [member("argocd/a"), member("argocd/b")], "example": "argocd/a",
        "destination": {"before": {"namespace": "old"}, "after": {"namespace": "web"}},
        "resources": [{"kind": "ConfigMap", "name": "c", "before": {"image": "one"}, "after": {"image": "two"}}],
    });
    hub.put(&format!("{ROLLOUTS}/r1/diff"), json!({"status": {"groups": [group], "omitted": 3}}));
    hub.put(&format!("{ROLLOUTS}/r2/diff"), json!({"status": {"groups": [], "omitted": 0}}));
    let ended = run(&hub, "rollout diff shop").await;
    for part in
        ["changes 5 Applications", "\nargocd/b ", "-namespace: old\n+namespace: web", "-image: one\n+image: two"]
    {
        assert_eq!(ended.stdout.matches(part).count(), 1, "{part}: {ended:?}");
    }
    assert!(ended.code == 1 && ended.stderr.contains("omits 3 Applications"), "{ended:?}");
    assert_eq!(run(&hub, "rollout diff shop --exit-code=false").await.code, 0);
    assert_eq!(run(&hub, "rollout diff shop --revision abcd2").await.code, 0);
}
