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

/// Returns a status of the installation `test` under the shared label `cd`.
fn shared_status(state: &str) -> Message {
    let template = json!({"message": "up", "github": {"status": {"state": state, "label": "cd"}}});
    let labels = [("installation".to_owned(), "test".to_owned())].into();
    Message { labels, use_defaults: true, shares_status: true, ..message(&github(), template, &app()) }
}

fn listed(state: &str, description: &str) -> Value {
    json!({"context": "cd", "state": state, "description": description})
}

/// Sends a shared status, and returns the state and the description of each write. `lists` are the responses to the
/// reads, which alternate with the writes.
fn send_shared(state: &str, lists: &[Value]) -> Vec<String> {
    let responses: Vec<(u16, Value)> = lists.iter().flat_map(|list| [(200, list.clone()), (201, json!({}))]).collect();
    let mut recorder = Recorder::replying(&responses);
    assert_eq!(recorder.send(&github(), "", &shared_status(state), None), SENT);
    let writes = recorder.requests.iter().filter(|request| request.method == "POST");
    let describe = |request: &Request| {
        let body: Value = serde_json::from_str(&request.body).unwrap();
        format!("{} {}", body["state"].as_str().unwrap(), body["description"].as_str().unwrap())
    };
    writes.map(describe).collect()
}

#[test]
fn a_shared_label_has_the_worst_state_of_all_installations() {
    let (green, red) = ("success [test] up", "failure [test] (success here, failure in live) up");
    let failed = listed("failure", "[live] down");
    let recovered = listed("failure", "[live] (success here, failure in test) up");
    for (newest_first, expected) in [
        (json!([]), green),
        (json!([failed]), red),
        (json!([listed("success", "from an earlier version"), failed]), red),
        (json!([listed("pending", "[live] syncing")]), "pending [test] (success here, pending in live) up"),
        (json!([recovered, listed("failure", "[test] down"), failed]), green),
        (json!([listed("error", "from an earlier version")]), green),
        (json!([{"context": "other", "state": "failure", "description": "[live] down"}]), green),
    ] {
        assert_eq!(send_shared("success", &[newest_first.clone(), newest_first]), [expected]);
    }
    assert_eq!(send_shared("failure", &[]), ["failure [test] up"]);
}

#[test]
fn a_failure_that_arrives_between_the_read_and_the_write_is_shown_again() {
    let raced = json!([listed("success", "[test] up"), listed("failure", "[live] down")]);
    let expected = ["success [test] up", "failure [test] (success here, failure in live) up"];
    assert_eq!(send_shared("success", &[json!([]), raced.clone(), raced]), expected);
}

#[test]
fn a_failure_is_found_on_a_late_page_and_the_pages_count_against_the_limits() {
    let mut responses = vec![(200, json!(vec![json!({"context": "other"}); 100])); 6];
    responses.extend([(200, json!([listed("failure", "[live] down")])), (502, json!({}))]);
    let mut recorder = Recorder::replying(&responses);
    assert!(matches!(recorder.send(&github(), "", &shared_status("success"), None), Outcome::Retry { .. }));
    assert_eq!(recorder.calls()[6], format!("GET {REPOSITORY}/commits/c0ffee/statuses?per_page=100&page=7"));
    assert_eq!(recorder.json(7)["state"], "failure");
    assert_eq!(take_extra_writes(&mut recorder.parts), 1);
    assert!(recorder.parts.is_empty());
}
