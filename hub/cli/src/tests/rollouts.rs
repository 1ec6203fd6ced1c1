//! Tests of the `rollout` commands and of the audit records of rollout decisions.

use clap::Parser as _;
use serde_json::{Value, json};
use windlass_formats::{json, time::Millis};
use windlass_model::{
    audit::{self, Link},
    ids::NamespacedName,
};
use windlass_test_support::{START_DEADLINE, eventually};

use super::{
    api::Hub,
    captured,
    commands::{run, words},
};
use crate::{args::Arguments, command, failure};

const ROLLOUTS: &str = "/apis/windlass.io/v1alpha1/namespaces/argocd/rollouts";

fn rollout(name: &str, status: &Value) -> Value {
    json!({
        "apiVersion": "windlass.io/v1alpha1", "kind": "Rollout",
        "metadata": {"name": name, "namespace": "argocd", "creationTimestamp": format!("2026-01-01T00:00:0{}Z", &name[1..])},
        "spec": {
            "ownerKind": "ApplicationSet", "owner": "argocd/shop", "cause": "Commit", "revision": "0123456789abcdef",
            "steps": [{"members": [{"application": "argocd/a", "cluster": "u1", "digest": "d2", "previous": "d1"}]}],
        },
        "status": status,
    })
}

fn explanation(phase: &str) -> Value {
    let waits = json!([{"command": "windlass rollout approve argocd/r2", "effect": ""}]);
    let member = |name: &str, state: &str, why: &str| json!({"application": name, "cluster": "east", "step": "fleet", "state": state, "why": why, "ways": waits});
    let mut members = vec![member("argocd/z", "Failed", "Degraded: no image")];
    members.extend(
        (0..8).map(|number| member(&format!("argocd/b{number}"), "Waiting", "step fleet waits for an approval")),
    );
    json!({"kind": "RolloutExplanation", "status": {
        "phase": phase,
        "rollout": {"why": "step fleet waits for an approval", "ways": waits, "until": ""},
        "steps": [
            {"name": "canary", "state": "Done", "members": 1, "proven": 1, "onWay": 0, "failed": 0, "leftOut": 0, "gates": ""},
            {"name": "fleet", "state": "Current", "members": 9, "proven": 0, "onWay": 0, "failed": 1, "leftOut": 0, "gates": "approval"},
        ],
        "members": members, "more": 0,
        "checks": [{"check": "errors", "application": "argocd/a", "value": "0.02", "limits": "at most 0.01", "state": "Outside"}],
    }})
}

async fn hub() -> Hub {
    let hub = Hub::start(|_| ()).await;
    let message = "went back to what ran before: step canary failed";
    let old = json!({
        "phase": "RolledBack", "message": message, "finishedAt": "2026-01-01T01:00:00Z",
        "decisions": [{"decision": "approve", "by": "ann", "at": "2026-01-01T00:30:00Z"}],
    });
    hub.put(&format!("{ROLLOUTS}/r1"), rollout("r1", &old));
    let new = json!({"phase": "Paused", "step": 1, "steps": 1, "stepName": "fleet", "stepNames": ["fleet"]});
    hub.put(&format!("{ROLLOUTS}/r2"), rollout("r2", &new));
    hub.put(&format!("{ROLLOUTS}/r2/explanation"), explanation("Paused"));
    hub
}

#[tokio::test]
async fn an_explanation_includes_the_command_that_unblocks_the_rollout() {
    let hub = hub().await;
    let ended = run(&hub, "rollout explain shop").await;
    assert_eq!(ended.code, 0, "{ended:?}");
    let start = "argocd/r2 of ApplicationSet/argocd/shop (commit 0123456789ab) is Paused\nstep fleet waits for an approval\n\
                 Recommended: windlass rollout approve argocd/r2\n";
    assert!(ended.stdout.starts_with(start), "{}", ended.stdout);
    let failed = "\nFailed, step fleet: argocd/z on east\n    Degraded: no image\n";
    assert!(ended.stdout.contains(failed), "{}", ended.stdout);
    assert_eq!(ended.stdout.matches("windlass rollout approve").count(), 1, "{}", ended.stdout);
    // A reason that applies to the whole rollout is printed only once.
    assert!(ended.stdout.ends_with("argocd/b4 on east and 3 more (--all)\n"), "{}", ended.stdout);
    let all = run(&hub, "rollout explain argocd/r2 --all").await;
    assert!(all.stdout.contains("argocd/b7 on east") && !all.stdout.contains("more"), "{}", all.stdout);
}

#[tokio::test]
async fn an_application_name_finds_the_rollout_of_its_set_or_project() {
    const APPLICATIONS: &str = "/apis/argoproj.io/v1alpha1/namespaces/argocd/applications";
    let hub = hub().await;
    let app = |name: &str, metadata: Value| {
        let mut app = json!({"metadata": metadata, "spec": {"project": "books"}});
        json::set(&mut app, &["metadata", "name"], json!(name));
        json::set(&mut app, &["metadata", "namespace"], json!("argocd"));
        hub.put(&format!("{APPLICATIONS}/{name}"), app);
    };
    app("a", json!({"ownerReferences": [{"kind": "ApplicationSet", "name": "shop"}]}));
    app("lonely", json!({}));
    app("web", json!({}));
    let mut shared = rollout("r3", &json!({"phase": "Progressing", "members": 1}));
    json::set(&mut shared, &["spec", "ownerKind"], json!("AppProject"));
    json::set(&mut shared, &["spec", "owner"], json!("argocd/books"));
    json::set(
        &mut shared,
        &["spec", "steps"],
        json!([{"members": [{"application": "argocd/web", "cluster": "u1", "digest": "d"}]}]),
    );
    hub.put(&format!("{ROLLOUTS}/r3"), shared);
    for (name, expected) in [("a", "argocd/r2"), ("shop", "argocd/r2"), ("web", "argocd/r3"), ("books", "argocd/r3")] {
        let ended = run(&hub, &format!("rollout get {name}")).await;
        assert!(
            ended.code == 0 && ended.stdout.lines().next().is_some_and(|line| line.ends_with(expected)),
            "{ended:?}"
        );
    }
    let lonely = run(&hub, "rollout get lonely").await;
    assert!(
        lonely.code == 1 && lonely.error.contains("argocd/lonely") && lonely.error.contains("rollout list"),
        "{lonely:?}"
    );
    // The Rollout has more members than it lists. An unrelated Application must not resolve to it.
    let mut large = rollout("r4", &json!({"phase": "Paused", "members": 500}));
    json::set(&mut large, &["spec", "ownerKind"], json!("AppProject"));
    json::set(&mut large, &["spec", "owner"], json!("argocd/books"));
    hub.put(&format!("{ROLLOUTS}/r4"), large);
    let waits = "commit abc waits for its step in rollout argocd/r4: `windlass rollout explain argocd/r4` says more";
    for (status, expected) in [
        (json!({}), None),
        (json!({"sync": {"revision": "0123456789abcdef"}}), Some("argocd/r4")),
        (json!({"conditions": [{"type": "RolloutPending", "message": waits}]}), Some("argocd/r4")),
    ] {
        let app = json!({"metadata": {"name": "lonely", "namespace": "argocd"}, "spec": {"project": "books"}, "status": status});
        hub.put(&format!("{APPLICATIONS}/lonely"), app);
        let found = run(&hub, "rollout get lonely").await;
        let first = found.stdout.lines().next().and_then(|line| line.split_whitespace().last());
        assert_eq!(first, expected, "{found:?}");
    }
}

#[tokio::test]
async fn explain_shows_why_an_application_has_no_rollout() {
    let hub = Hub::start(|_| ()).await;
    let app = json!({"metadata": {"name": "web", "namespace": "argocd"}, "status": {"conditions": [
        {"type": "RolloutPending", "message": "commit abc is held: RolloutPolicy argocd/careful is not there"},
    ]}});
    hub.put("/apis/argoproj.io/v1alpha1/namespaces/argocd/applications/web", app);
    let ended = run(&hub, "rollout explain web").await;
    assert!(
        ended.stdout.contains("argocd/web: commit abc is held: RolloutPolicy argocd/careful is not there"),
        "{ended:?}"
    );
    let nobody = run(&hub, "rollout explain nobody").await;
    assert!(nobody.code == 1 && nobody.error.contains("windlass rollout list"), "{nobody:?}");
}

#[tokio::test]
async fn watching_ends_with_the_rollout() {
    let hub = hub().await;
    for (phase, code) in [("Succeeded", 0), ("RolledBack", 1), ("Aborted", 1), ("Superseded", 1)] {
        hub.put(&format!("{ROLLOUTS}/r2/explanation"), explanation(phase));
        let ended = run(&hub, "rollout watch shop").await;
        let line = format!(
            "argocd/r2 {phase}, step fleet, 1 of 10 verified, argocd/z failed: step fleet waits for an approval: \
             run `windlass rollout approve argocd/r2`\n"
        );
        assert_eq!((ended.code, ended.stdout), (code, line));
    }
    hub.put(&format!("{ROLLOUTS}/r2/explanation"), explanation("Paused"));
    let ended = run(&hub, "rollout watch shop --timeout 1").await;
    assert!(ended.code == 1 && ended.error.contains("argocd/r2") && ended.error.contains("after 1 s"), "{ended:?}");
}

/// Returns the explanation of a finished rollout whose next commit is blocked.
fn held(phase: &str) -> Value {
    let way = json!({"command": "kubectl edit rolloutpolicy careful -n argocd", "effect": "fixes it"});
    json!({"status": {
        "phase": phase, "held": "abc",
        "rollout": {"why": "commit abc is held: RolloutPolicy argocd/careful: spec.soak: no duration", "ways": [way]},
    }})
}

#[tokio::test]
async fn watching_fails_when_a_newer_commit_is_blocked() {
    let hub = hub().await;
    for phase in ["Succeeded", "RolledBack"] {
        hub.put(&format!("{ROLLOUTS}/r2/explanation"), held(phase));
        let ended = run(&hub, "rollout watch shop").await;
        let why = "commit abc is held: RolloutPolicy argocd/careful: spec.soak: no duration: \
                   `kubectl edit rolloutpolicy careful -n argocd` fixes it";
        assert_eq!(ended.code, 1);
        assert!(ended.error.contains(&format!("argocd/r2 is {phase}")) && ended.error.ends_with(why), "{ended:?}");
        assert_eq!(ended.stdout, format!("argocd/r2 {phase}, 0 of 0 verified: {why}\n"));
    }
    // If the user names the Rollout itself, newer commits are ignored.
    hub.put(&format!("{ROLLOUTS}/r2/explanation"), held("Succeeded"));
    assert_eq!(run(&hub, "rollout watch argocd/r2").await.code, 0);
}

#[tokio::test]
async fn watching_ends_when_a_newer_commit_waits_for_an_approval() {
    for (until, code) in [("", 1), ("2030-01-01T00:00:00Z", 0)] {
        let hub = hub().await;
        let (mut output, data, _) = captured();
        let arguments = Arguments::try_parse_from(words(&hub, "rollout watch shop")).unwrap();
        let newer = async {
            eventually(START_DEADLINE, "Paused in the output", async || data.text().contains("Paused")).await;
            let mut waiting = explanation("Paused");
            json::set(&mut waiting, &["status", "rollout", "until"], json!(until));
            hub.put(&format!("{ROLLOUTS}/r3"), rollout("r3", &json!({"phase": "Paused", "stepName": "fleet"})));
            hub.put(&format!("{ROLLOUTS}/r3/explanation"), waiting);
            hub.put(&format!("{ROLLOUTS}/r2/explanation"), explanation("Succeeded"));
        };
        let (ended, ()) = tokio::join!(command::run(arguments, &mut output), newer);
        let message = ended.as_ref().map_or_else(ToString::to_string, |()| String::new());
        let exit_code = ended.as_ref().map_or_else(|error| failure::code(error).unwrap_or_default(), |()| 0);
        assert_eq!(exit_code, code, "{message}");
        assert_eq!(message.contains("step fleet waits for an approval"), code == 1, "{message}");
    }
}

#[tokio::test]
async fn get_commands_show_why_the_first_rollout_has_not_started() {
    let hub = Hub::start(|_| ()).await;
    let set = json!({"metadata": {"name": "shop", "namespace": "argocd", "uid": "s"}, "spec": {}});
    hub.put("/apis/argoproj.io/v1alpha1/namespaces/argocd/applicationsets/shop", set);
    let why = "commit abc is held: RolloutPolicy argocd/careful is not there";
    let app = json!({
        "metadata": {"name": "web", "namespace": "argocd", "ownerReferences": [{"uid": "s"}]},
        "status": {"conditions": [{"type": "RolloutPending", "message": why}]},
    });
    hub.put("/apis/argoproj.io/v1alpha1/namespaces/argocd/applications/web", app);
    let get = run(&hub, "rollout get shop").await;
    assert!(get.code == 1 && get.error.contains(&format!("has no rollout yet: argocd/web: {why}")), "{get:?}");
    let set = run(&hub, "appset get shop").await;
    assert!(set.stdout.contains(&format!("none yet: argocd/web: {why}")), "{set:?}");
}

#[tokio::test]
async fn history_shows_the_user_of_each_decision() {
    let ended = run(&hub().await, "rollout history shop").await;
    let expected = "FINISHED              NAME       CAUSE   REVISION      PHASE       DECIDED BY     WHY\n2026-01-01T01:00:00Z  argocd/r1  \
                    Commit  0123456789ab  RolledBack  ann (approve)  went back to what ran before: step canary failed\n";
    assert_eq!(ended.stdout, expected);
}

/// Returns a hash-chained list of two decisions about r1. `change` can tamper with the records.
fn decisions(change: impl FnOnce(&mut Vec<Link>)) -> Value {
    let mut links: Vec<Link> = Vec::new();
    for (verdict, by) in [("Started", "hub"), ("approve", "ann")] {
        let decision = audit::Decision {
            at: Millis::from_secs(1),
            rollout: NamespacedName::new("argocd", "r1"),
            verdict: verdict.to_owned(),
            by: by.to_owned(),
            reason: "why".to_owned(),
            inputs: Vec::new(),
        };
        links.push(Link::after(links.last(), decision));
    }
    change(&mut links);
    json!({"kind": "RolloutDecisionList", "items": links})
}

#[tokio::test]
async fn decisions_are_listed_and_verified() {
    const DECISIONS: &str = "/apis/windlass.io/v1alpha1/rolloutdecisions";
    let hub = hub().await;
    hub.put(DECISIONS, decisions(|_| ()));
    let history = run(&hub, "rollout history shop").await;
    let newest = "NUMBER  AT                    ROLLOUT    DECISION  BY   WHY\n2       1970-01-01T00:00:01Z  argocd/r1  approve   ann  why\n";
    assert!(history.stdout.contains(newest), "{}", history.stdout);
    const RECORDS: &str = "/apis/windlass.io/v1alpha1/auditrecords";
    hub.put(RECORDS, decisions(|_| ()));
    let whole = run(&hub, "audit verify").await;
    assert!(whole.code == 0 && whole.stdout.starts_with("records 1 to 2 are intact\n2:"), "{whole:?}");
    let noted = whole.stdout.lines().last().unwrap();
    assert_eq!(run(&hub, &format!("audit verify --noted {noted}")).await.code, 0);

    hub.put(RECORDS, decisions(|links| links[1].decision.by = "bob".to_owned()));
    let changed = run(&hub, "audit verify").await;
    assert_eq!((changed.code, changed.stdout.as_str()), (1, ""));
    assert!(changed.error.contains("record 2 ") && changed.error.contains("hash"), "{changed:?}");
}

#[tokio::test]
async fn steps_have_the_names_of_their_policy() {
    let ended = run(&hub().await, "rollout get shop").await;
    assert!(ended.stdout.contains("Step:               fleet (1 of 1)\n"), "{}", ended.stdout);
    assert!(ended.stdout.contains("\nfleet  argocd/a"), "{}", ended.stdout);
}

#[tokio::test]
async fn decisions_are_sent_as_an_annotation() {
    let hub = hub().await;
    for decision in ["skip", "abort"] {
        assert_eq!(run(&hub, &format!("rollout {decision} shop")).await.code, 0);
        let written = hub.object(&format!("{ROLLOUTS}/r2")).unwrap();
        assert_eq!(json::text(&written, &["metadata", "annotations", "windlass.io/decision"]), decision);
    }
}

#[tokio::test]
async fn the_watch_flag_prints_a_row_for_each_change() {
    for line in ["rollout get shop -w", "rollout list --watch"] {
        let hub = hub().await;
        hub.remove(&format!("{ROLLOUTS}/r2/explanation"));
        let (mut output, data, _) = captured();
        let arguments = Arguments::try_parse_from(words(&hub, line)).unwrap();
        let changed = async {
            hub.watched().await;
            hub.put(&format!("{ROLLOUTS}/r2"), rollout("r2", &json!({"phase": "Succeeded", "step": 1, "steps": 1})));
            eventually(START_DEADLINE, "Succeeded in the output", async || data.text().contains("Succeeded")).await;
        };
        tokio::select! {
            ended = command::run(arguments, &mut output) => panic!("{line}: {ended:?}"),
            () = changed => {}
        }
        let text = data.text();
        let phases: Vec<&str> = text.lines().filter(|line| line.contains("argocd/r2")).collect();
        assert!(phases.len() == 2 && phases[0].contains("Paused"), "{line}: {text}");
    }
}
