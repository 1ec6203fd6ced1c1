//! Tests of the requests to GitHub.

use super::*;

const REPOSITORY: &str = "https://api.github.com/repos/shop/deploy";

fn github() -> Service {
    service("github", "{appID: 1, installationID: '2', privateKey: first}")
}

fn app() -> Value {
    json!({
        "spec": {"sources": [{"repoURL": "https://charts.test/a/b", "chart": "c"}, {"repoURL": "git@github.com:shop/deploy.git"}]},
        "status": {"operationState": {"syncResult": {"revisions": ["1.0.0", "c0ffee"]}}},
    })
}

/// Sends a part, and returns its requests.
fn send(part: &Value, responses: &[(u16, Value)]) -> Recorder {
    let mut recorder = Recorder::replying(responses);
    let message = message(&github(), json!({"message": "ä".repeat(141), "github": part}), &app());
    assert_eq!(recorder.send(&github(), "", &message, None), SENT);
    recorder.requests.iter_mut().for_each(|request| request.url = request.url.replace(REPOSITORY, ""));
    recorder
}

#[test]
fn a_status_is_set_on_the_commit_of_the_first_git_source() {
    let recorder = send(&json!({"status": {"state": "success", "label": "cd"}}), &[]);
    assert_eq!(recorder.calls(), ["POST /statuses/c0ffee"]);
    assert_eq!(recorder.header(0, "authorization"), Some("token t-1"));
    assert_eq!(recorder.json(0)["description"], "ä".repeat(137) + "...");
}

#[test]
fn a_deployment_is_created_once() {
    let part = json!({"deployment": {"state": "success", "environment": "prod east", "requiredContexts": []}});
    let list = "GET /deployments?environment=prod+east&ref=c0ffee";
    let recorder = send(&part, &[(200, json!([])), (201, json!({"id": 5}))]);
    assert_eq!(recorder.calls(), [list, "POST /deployments", "POST /deployments/5/statuses"]);
    let expected = json!({
        "ref": "c0ffee", "environment": "prod east", "required_contexts": [], "auto_merge": true, "transient_environment": false,
    });
    assert_eq!(recorder.json(1), expected);
    assert_eq!(send(&part, &[(200, json!([{"id": 6}]))]).calls(), [list, "POST /deployments/6/statuses"]);
    let recorder = send(&json!({"deployment": {"state": "success"}}), &[(200, json!([])), (201, json!({"id": 5}))]);
    assert_eq!(recorder.json(1).get("required_contexts"), None);
}

#[test]
fn a_tagged_comment_is_updated_on_any_page() {
    let body = "up\n<!-- argocd-notifications a -->";
    let responses = [
        (200, json!([{"number": 3}, {"number": 4}])),
        (200, json!(vec![json!({"id": 1, "body": "other"}); 30])),
        (200, json!([{"id": 77, "body": body}])),
        (200, json!({})),
        (200, json!([])),
    ];
    let recorder = send(&json!({"pullRequestComment": {"content": "up", "commentTag": "a"}}), &responses);
    let expected = [
        "GET /commits/c0ffee/pulls",
        "GET /issues/3/comments",
        "GET /issues/3/comments?page=2",
        "PATCH /issues/comments/77",
        "GET /issues/4/comments",
        "POST /issues/4/comments",
    ];
    assert_eq!(recorder.calls(), expected);
    assert_eq!([&recorder.json(3)["body"], &recorder.json(5)["body"]], [body; 2]);
}

#[test]
fn check_runs_and_dispatches_are_sent() {
    let dispatch = json!({"event_type": "deployed", "client_payload": "{\"a\": 1}"});
    let recorder =
        send(&json!({"checkRun": {"name": "cd", "conclusion": "success"}, "repositoryDispatch": dispatch}), &[]);
    assert_eq!(recorder.calls(), ["POST /check-runs", "POST /dispatches"]);
    assert_eq!([&recorder.json(0)["status"], &recorder.json(0)["head_sha"]], ["completed", "c0ffee"]);
    assert_eq!(recorder.json(1), json!({"event_type": "deployed", "client_payload": {"a": 1}}));
}

#[test]
fn a_rejected_token_is_discarded() {
    let status = message(&github(), json!({"github": {"status": {"state": "success"}}}), &app());
    let mut recorder = Recorder::replying(&[(401, json!({}))]);
    assert!(matches!(recorder.send(&github(), "", &status, None), Outcome::Retry { .. }));
    assert_eq!(recorder.forgotten_tokens, 1);
}

#[test]
fn a_retry_sends_only_the_parts_that_have_failed() {
    let part =
        json!({"status": {"state": "success"}, "checkRun": {"name": "cd"}, "repositoryDispatch": {"event_type": "a"}});
    let all = message(&github(), json!({"github": part}), &app());
    let mut recorder = Recorder::replying(&[(201, json!({})), (201, json!({})), (502, json!({}))]);
    assert!(matches!(recorder.send(&github(), "", &all, None), Outcome::Retry { .. }));
    recorder.requests.clear();
    assert_eq!(recorder.send(&github(), "", &all, None), SENT);
    assert_eq!(recorder.calls(), [format!("POST {REPOSITORY}/dispatches")]);
}

#[test]
fn only_a_status_of_the_same_commit_and_label_replaces_another() {
    let of = |part: Value| message(&github(), json!({"github": part}), &app());
    let status = |state: &str, label: &str| json!({"state": state, "label": label});
    let (pending, success) =
        (of(json!({"status": status("pending", "a")})), of(json!({"status": status("success", "a")})));
    assert!(pending.is_replaced_by(&success));
    assert!(!pending.is_replaced_by(&of(json!({"status": status("success", "b")}))));
    assert!(!pending.is_replaced_by(&of(json!({"status": status("success", "a"), "revisionPath": "other"}))));
    assert!(!of(json!({"status": status("pending", "a"), "checkRun": {"name": "cd"}})).is_replaced_by(&success));
}

#[test]
fn rate_limits_are_retried_and_rejections_are_reported() {
    let status = message(&github(), json!({"github": {"status": {"state": "fine"}}}), &app());
    let retry_after = Some(std::time::Duration::from_secs(90));
    let mut recorder = Recorder::default();
    recorder.responses.push_back(Response { status: 403, is_throttled: true, retry_after, body: Vec::new() });
    let outcome = recorder.send(&github(), "", &status, None);
    assert!(matches!(outcome, Outcome::Retry { retry_after: Some(wait), .. } if wait.as_secs() == 90), "{outcome:?}");

    let invalid = json!({"message": "Validation Failed", "errors": [{"message": "state is not included"}]});
    let mut recorder = Recorder::replying(&[(422, invalid)]);
    assert_fails(&recorder.send(&github(), "", &status, None), "Validation Failed: state is not included");

    let unsynced = message(&github(), json!({"github": {"status": {}}}), &json!({"spec": app()["spec"]}));
    assert_fails(&recorder.send(&github(), "", &unsynced, None), "revisionPath");
}

#[test]
fn an_unknown_repository_is_a_rejection_and_the_404_of_a_proxy_is_not() {
    let status = message(&github(), json!({"github": {"status": {"state": "success"}}}), &app());
    let mut recorder = Recorder::replying(&[(404, json!({"message": "Not Found"})), (404, Value::Null)]);
    assert_fails(&recorder.send(&github(), "", &status, None), "installed for the repository");
    assert!(matches!(recorder.send(&github(), "", &status, None), Outcome::Retry { .. }));
}

#[test]
fn a_retry_continues_the_deployment_that_it_has_created() {
    let part = json!({"deployment": {"state": "success", "reference": "main"}});
    let deployment = message(&github(), json!({"github": part}), &app());
    let mut recorder = Recorder::replying(&[(200, json!([])), (201, json!({"id": 5})), (502, json!({}))]);
    assert!(matches!(recorder.send(&github(), "", &deployment, None), Outcome::Retry { .. }));
    recorder.requests.clear();
    assert_eq!(recorder.send(&github(), "", &deployment, None), SENT);
    assert_eq!(recorder.calls(), [format!("POST {REPOSITORY}/deployments/5/statuses")]);
}

#[test]
fn a_built_in_description_names_the_installation() {
    for (use_defaults, expected) in [(true, "[live] up"), (false, "up")] {
        let status = message(&github(), json!({"message": "up", "github": {"status": {"state": "success"}}}), &app());
        let labels = [("installation".to_owned(), "live".to_owned())].into();
        let mut recorder = Recorder::default();
        assert_eq!(recorder.send(&github(), "", &Message { labels, use_defaults, ..status }, None), SENT);
        assert_eq!(recorder.json(0)["description"], expected);
    }
}

#[test]
fn a_retry_finds_the_deployment_whose_response_was_lost() {
    let part = json!({"deployment": {"state": "success", "reference": "main"}});
    let deployment = message(&github(), json!({"github": part}), &app());
    let mut recorder = Recorder::replying(&[(200, json!([])), (504, json!({})), (200, json!([{"id": 5}]))]);
    assert!(matches!(recorder.send(&github(), "", &deployment, None), Outcome::Retry { .. }));
    recorder.requests.clear();
    assert_eq!(recorder.send(&github(), "", &deployment, None), SENT);
    let expected = [
        format!("GET {REPOSITORY}/deployments?ref=main&sha=c0ffee"),
        format!("POST {REPOSITORY}/deployments/5/statuses"),
    ];
    assert_eq!(recorder.calls(), expected);
}

/// Returns a status of the installation `test` under the shared label `cd`, from a user's own template.
fn shared_status(state: &str) -> Message {
    let status = json!({"state": state, "label": "cd", "targetURL": "https://test/applications/shop"});
    let template = json!({"message": "up", "github": {"status": status}});
    let labels = [("installation".to_owned(), "test".to_owned())].into();
    Message { labels, shares_status: true, ..message(&github(), template, &app()) }
}

fn listed(label: &str, state: &str, description: &str) -> Value {
    json!({"context": label, "state": state, "description": description})
}

/// Returns the combined status of a commit that has a failure.
fn combined(statuses: &[Value]) -> Value {
    json!({"state": "failure", "total_count": statuses.len(), "statuses": statuses})
}

/// Sends a shared status, and returns the outcome with the label, the state and the description of each write. After
/// `responses`, GitHub responds with empty lists.
fn send_shared(state: &str, responses: &[Value]) -> (Outcome, Vec<String>) {
    let all = responses.iter().cloned().chain(vec![json!([]); 4]);
    let mut recorder = Recorder::replying(&all.map(|body| (200, body)).collect::<Vec<(u16, Value)>>());
    let outcome = recorder.send(&github(), "", &shared_status(state), None);
    let describe = |request: &Request| {
        let body: Value = serde_json::from_str(&request.body).unwrap();
        ["context", "state", "description"].map(|name| body[name].as_str().unwrap()).join(" ")
    };
    (outcome, recorder.requests.iter().filter(|request| request.method == "POST").map(describe).collect())
}

#[test]
fn a_failure_has_its_own_label_and_no_success_replaces_that_of_another_writer() {
    let (green, own_green) = ("cd success [test] up", "cd (test) success [test] up");
    let (red, own_red) = ("cd failure [test] up", "cd (test) failure [test] up");
    let (live, own) = (listed("cd (live)", "failure", "[live] down"), listed("cd (test)", "failure", "[test] down"));
    let unnamed = listed("cd", "error", "from an earlier version");
    let own_unnamed = json!({"context": "cd", "state": "failure", "target_url": "https://test/applications/shop?a"});
    let recovered = [listed("cd", "failure", "[live] down"), listed("cd (live)", "success", "[live] up")];
    for (state, before, expected) in [
        ("success", json!({"state": "pending", "total_count": 9_000}), vec![green]),
        ("failure", json!({"state": "success"}), vec![own_red, red]),
        ("success", combined(&[live.clone(), listed("cd", "success", "earlier")]), vec!["cd failure [live] down"]),
        ("success", combined(&[live, own.clone()]), vec![own_green, "cd failure [live] down"]),
        ("success", combined(&[own, listed("cd", "failure", "[test] down")]), vec![own_green, green]),
        ("success", combined(&recovered), vec![green]),
        ("success", combined(std::slice::from_ref(&unnamed)), vec![own_green]),
        ("failure", combined(&[unnamed]), vec![own_red]),
        ("success", combined(&[own_unnamed]), vec![green]),
        ("success", combined(&[listed("ci (live)", "failure", "[live] down")]), vec![green]),
    ] {
        let (outcome, writes) = send_shared(state, std::slice::from_ref(&before));
        assert_eq!(outcome, SENT, "{before}");
        assert_eq!(writes, expected, "{before}");
    }
}

#[test]
fn a_failure_that_arrives_between_the_read_and_the_write_is_shown_again() {
    for (label, description) in [("cd (live)", "[live] down"), ("cd", "down")] {
        let raced = json!([listed("cd", "success", "[test] up"), listed(label, "failure", description)]);
        let (outcome, writes) = send_shared("success", &[json!({"state": "success"}), json!({}), raced]);
        assert_eq!(outcome, SENT);
        assert_eq!(writes, ["cd success [test] up".to_owned(), format!("cd failure {description}")]);
    }
}

#[test]
fn a_search_that_cannot_finish_sets_no_success_under_the_shared_label() {
    let (outcome, writes) = send_shared("success", &[json!({"state": "failure", "total_count": 4_001})]);
    assert_fails(&outcome, "statusPrefix");
    assert_eq!(writes, ["cd (test) success [test] up"]);
    let (outcome, writes) = send_shared("success", &[json!({"state": "failure", "total_count": 1, "statuses": []})]);
    assert!(matches!(outcome, Outcome::Retry { .. }) && writes.is_empty(), "{outcome:?}");
}

#[test]
fn a_server_that_returns_no_statuses_gets_no_result_under_the_shared_label() {
    for (state, is_failed) in [("failure", true), ("error", true), ("success", false), ("pending", false)] {
        let (outcome, writes) = send_shared(state, &[Value::Null]);
        assert!(
            matches!(&outcome, Outcome::Adjusted { warning, .. } if warning.contains("the label cd (test),")),
            "{outcome:?}"
        );
        let shared = is_failed.then(|| "cd pending see cd (test)".to_owned());
        assert_eq!(writes, Vec::from_iter([format!("cd (test) {state} [test] up")].into_iter().chain(shared)));
    }
}

#[test]
fn a_failure_is_found_on_a_late_page_and_the_pages_count_against_the_limits() {
    let mut all: Vec<Value> = (0..600).map(|number| listed(&format!("other/{number}"), "success", "")).collect();
    all.push(listed("cd (live)", "failure", "[live] down"));
    let page = |statuses: &[Value]| (200, json!({"state": "failure", "total_count": 601, "statuses": statuses}));
    let responses: Vec<(u16, Value)> = all.chunks(100).map(page).chain([(502, json!({}))]).collect();
    let mut recorder = Recorder::replying(&responses);
    assert!(matches!(recorder.send(&github(), "", &shared_status("success"), None), Outcome::Retry { .. }));
    assert_eq!(recorder.calls()[6], format!("GET {REPOSITORY}/commits/c0ffee/status?per_page=100&page=7"));
    assert_eq!(recorder.json(7)["state"], "failure");
    assert_eq!(take_extra_writes(&mut recorder.parts), 1);
    assert!(recorder.parts.is_empty());
}

/// Sends a success whose failure was set under the shared label as the installation `old`, with a check run.
fn recover_after_rename(before: &Value) -> (Outcome, Vec<Value>) {
    let series = Some("series".to_owned());
    let labels = [("installation".to_owned(), "old".to_owned())].into();
    let failure = Message { labels, status_series: series.clone(), ..shared_status("failure") };
    let mut success = Message { status_series: series, shares_status: false, ..shared_status("success") };
    success.part["status"]["label"] = json!("test/shop");
    success.part.insert("checkRun".to_owned(), json!({"name": "cd"}));
    let responses = vec![before.clone(); 2].into_iter().chain(vec![json!([]); 5]).map(|body| (200, body));
    let mut recorder = Recorder::replying(&responses.collect::<Vec<_>>());
    let outcome = recorder.send(&github(), "", &success, failure.unstored_status_names(None).as_deref());
    assert!(recorder.calls().last().unwrap().ends_with("/check-runs"));
    let statuses = (0..recorder.requests.len()).filter(|index| recorder.requests[*index].url.contains("/statuses/"));
    (outcome, statuses.map(|index| recorder.json(index)["context"].clone()).collect())
}

#[test]
fn an_earlier_name_ends_only_its_own_failure_and_never_stops_the_message() {
    let failed = |link: &str| {
        combined(&[json!({"context": "cd (old)", "state": "failure", "description": "[old] up", "target_url": link})])
    };
    let (outcome, labels) = recover_after_rename(&failed("https://test/applications/shop"));
    assert_eq!(outcome, Outcome::Sent { state: StateChange::Remove });
    assert_eq!(labels, ["cd (old)", "cd", "test/shop"]);
    assert_eq!(recover_after_rename(&failed("https://successor/applications/shop")).1, ["test/shop"]);
    let (outcome, labels) = recover_after_rename(&json!({"state": "failure", "total_count": 4_001}));
    assert!(matches!(outcome, Outcome::Adjusted { state: StateChange::Remove, .. }), "{outcome:?}");
    assert_eq!(labels, ["cd (old)", "test/shop"]);
}
