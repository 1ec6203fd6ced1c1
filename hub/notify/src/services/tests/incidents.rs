//! Tests of the services that open and resolve incidents.

use super::*;

const RESOLVED: Outcome = Outcome::Sent { state: StateChange::Remove };

fn with_incident(message: Message, action: IncidentAction) -> Message {
    Message { incident: Some(Incident { key: "disconnected/east".to_owned(), action }), ..message }
}

/// Opens an incident with `template`, and resolves it with a plain message.
fn open_and_resolve(service: &Service, template: Value) -> Recorder {
    let open = with_incident(message(service, template, &json!({})), IncidentAction::Open);
    let resolve = with_incident(Message::plain("back"), IncidentAction::Resolve);
    assert_eq!(open.state_key(service.kind(), "ops").unwrap(), resolve.state_key(service.kind(), "ops").unwrap());
    let mut recorder = Recorder::default();
    let state = stored_state(recorder.send(service, "ops", &open, None));
    assert_eq!(recorder.send(service, "ops", &resolve, Some(&state)), RESOLVED);
    recorder
}

#[test]
fn pagerduty_resolves_the_alert_that_it_triggered() {
    let pagerduty = service("pagerdutyv2", "serviceKeys: {ops: routing}");
    for (part, key) in [(Value::Null, "disconnected/east"), (json!({"dedupKey": "own"}), "own")] {
        let recorder = open_and_resolve(&pagerduty, json!({"message": "down\nsince noon", "pagerdutyv2": part}));
        assert_eq!(recorder.calls(), ["POST https://events.pagerduty.com/v2/enqueue"; 2]);
        let event = recorder.json(0);
        assert_eq!(
            [&event["event_action"], &event["dedup_key"], &event["payload"]["summary"]],
            ["trigger", key, "down"]
        );
        assert_eq!(recorder.json(1), json!({"routing_key": "routing", "event_action": "resolve", "dedup_key": key}));
    }
}

#[test]
fn opsgenie_closes_the_alert_that_it_created() {
    let opsgenie = service("opsgenie", "{apiUrl: api.eu.opsgenie.com, apiKeys: {ops: key}}");
    let recorder = open_and_resolve(&opsgenie, json!({"message": "down"}));
    let alerts = "POST https://api.eu.opsgenie.com/v2/alerts";
    assert_eq!(
        recorder.calls(),
        [alerts.to_owned(), format!("{alerts}/disconnected%2Feast/close?identifierType=alias")]
    );
    assert_eq!(recorder.json(0)["alias"], "disconnected/east");
    assert!(recorder.json(0)["details"]["resolution"].as_str().unwrap().contains("restored"));
    assert_eq!(recorder.header(1, "authorization"), Some("GenieKey key"));
}

#[test]
fn alertmanager_ends_the_alert_with_the_same_labels() {
    let alertmanager = service("alertmanager", "targets: ['am.test:9093']");
    let recorder = open_and_resolve(&alertmanager, json!({"alertmanager": {"labels": {"team": "a"}}}));
    let (open, resolve) = (&recorder.json(0)[0], &recorder.json(1)[0]);
    assert_eq!(
        [&open["labels"], &resolve["labels"]],
        [&json!({"alertname": "down", "incident": "disconnected/east", "team": "a"}); 2]
    );
    assert_eq!([&open["endsAt"], &resolve["endsAt"]], ["2026-01-02T00:00:00Z", "2026-01-01T00:00:00Z"]);
}

#[test]
fn an_end_that_one_replica_has_missed_keeps_the_incident() {
    let alertmanager = service("alertmanager", "targets: [a.test, b.test]");
    let resolve = with_incident(Message::plain("back"), IncidentAction::Resolve);
    assert_eq!(Recorder::replying(&[(503, json!({}))]).send(&alertmanager, "", &resolve, None), SENT);
    assert_eq!(Recorder::default().send(&alertmanager, "", &resolve, None), RESOLVED);
}

#[test]
fn the_identity_of_a_new_incident_names_the_installation_and_an_old_one_stays() {
    let of = |installation: &str, action| {
        let labels = [("installation".to_owned(), installation.to_owned())].into();
        with_incident(Message { labels, ..Message::plain("down") }, action)
    };
    for (kind, settings, old) in [
        ("pagerdutyv2", "{apiURL: 'https://eu.test', serviceKeys: {ops: k}}", "old-identity"),
        ("opsgenie", "apiKeys: {ops: k}", "old-identity"),
        ("alertmanager", "targets: [am.test]", r#"{"incident":"old-identity"}"#),
    ] {
        let (service, mut recorder) = (service(kind, settings), Recorder::default());
        let [live, test] = ["live", "test"].map(|name| of(name, IncidentAction::Open));
        let [first, second] = [&live, &test].map(|open| stored_state(recorder.send(&service, "ops", open, None)));
        assert_ne!(first, second, "{kind}");
        assert_eq!(live.alert_identity(service.kind()), Some(first), "{kind}");
        assert_eq!(recorder.send(&service, "ops", &of("live", IncidentAction::Resolve), Some(old)), RESOLVED);
        let Request { url, body, .. } = &recorder.requests[2];
        assert!(format!("{url}{body}").contains("old-identity") && !format!("{url}{body}").contains("live"), "{kind}");
    }
}

#[test]
fn one_alertmanager_replica_is_enough() {
    let alertmanager = service("alertmanager", "{targets: [a.test, b.test], scheme: https, bearerToken: token}");
    let app = json!({"spec": {"source": {"repoURL": "git@git.test:a/b.git"}}});
    let alert = message(&alertmanager, json!({"alertmanager": {"labels": {"a": "1"}}}), &app);
    let mut recorder = Recorder::replying(&[(500, json!({}))]);
    assert_eq!(recorder.send(&alertmanager, "", &alert, None), SENT);
    assert_eq!(recorder.calls(), ["POST https://a.test/api/v2/alerts", "POST https://b.test/api/v2/alerts"]);
    assert_eq!(recorder.json(1)[0]["generatorURL"], "https://git.test/a/b.git");
    assert_eq!(recorder.json(1)[0].get("endsAt"), None);
    let outcome = Recorder::replying(&[(400, json!({})), (503, json!({}))]).send(&alertmanager, "", &alert, None);
    assert!(matches!(outcome, Outcome::Retry { .. }), "{outcome:?}");
}

#[test]
fn required_fields_have_defaults_only_in_built_in_messages() {
    for (kind, settings, part, missing) in [
        ("pagerdutyv2", "serviceKeys: {ops: k}", Value::Null, "pagerdutyv2.summary"),
        ("opsgenie", "apiKeys: {ops: k}", json!({}), "description"),
        ("alertmanager", "targets: [am.test]", json!({}), "labels"),
    ] {
        let service = service(kind, settings);
        let written = message(&service, json!({"message": "m", kind: part}), &json!({}));
        assert_fails(&Recorder::default().send(&service, "ops", &written, None), missing);
        assert_eq!(Recorder::default().send(&service, "ops", &Message::plain("m"), None), SENT);
    }
}

#[test]
fn a_later_opsgenie_part_keeps_the_lists_that_it_does_not_have() {
    let opsgenie = service("opsgenie", "apiKeys: {ops: k}");
    let templates = [
        json!({"message": "m", "opsgenie": {"description": "first", "priority": "P1", "tags": ["t"]}}),
        json!({"opsgenie": {"description": "second"}}),
    ];
    let mut recorder = Recorder::default();
    recorder.send(&opsgenie, "ops", &try_message(&opsgenie, &templates, &json!({})).unwrap(), None);
    let alert = recorder.json(0);
    assert_eq!([&alert["description"], &alert["tags"][0]], ["second", "t"]);
    assert_eq!(alert.get("priority"), None);
}

#[test]
fn the_default_link_of_an_alert_has_no_credentials() {
    let app = json!({"spec": {"source": {"repoURL": "https://me:word@charts.test/all?sig=secret", "chart": "shop"}}});
    let template = json!({"alertmanager": {"labels": {"a": "1"}}});
    let alert = message(&service("alertmanager", "targets: [a.test]"), template, &app);
    assert_eq!(alert.part["generatorURL"], "https://charts.test/all");
}

#[test]
fn an_unreachable_replica_is_skipped_while_another_accepts_the_alerts() {
    let alertmanager = service("alertmanager", "targets: [a.test, b.test]");
    let mut recorder = Recorder { silent_url: "http://a.test/api/v2/alerts".to_owned(), ..Recorder::default() };
    let end = with_incident(Message::plain("back"), IncidentAction::Resolve);
    for requests in [2, 3] {
        // The end is still owed to the other replica.
        assert_eq!(recorder.send(&alertmanager, "", &end, None), SENT);
        assert_eq!(recorder.requests.len(), requests);
    }
    recorder.silent_url = "http://b.test/api/v2/alerts".to_owned();
    assert_eq!(recorder.send(&alertmanager, "", &end, None), SENT);
    assert_eq!(recorder.requests.len(), 5);
}

#[test]
fn the_pause_of_one_replica_does_not_delay_the_retry_of_another() {
    let alertmanager = service("alertmanager", "targets: [a.test, b.test]");
    let paused =
        Response { status: 503, retry_after: Some(std::time::Duration::from_secs(3_000)), ..Response::default() };
    let mut recorder = Recorder { responses: [paused, response(503, &json!({}))].into(), ..Recorder::default() };
    let outcome = recorder.send(&alertmanager, "", &Message::plain("m"), None);
    assert!(matches!(outcome, Outcome::Retry { retry_after: None, .. }), "{outcome:?}");
}

#[test]
fn jira_service_management_opens_and_closes_the_alerts_of_opsgenie() {
    let base = "https://api.atlassian.com/jsm/ops/integration";
    for url in ["api.atlassian.com".to_owned(), format!("{base}/"), format!("{base}/v2/alerts")] {
        let jira = service("opsgenie", &format!("{{apiUrl: '{url}', apiKeys: {{ops: key}}}}"));
        let mut recorder = Recorder::default();
        for (action, state) in [(IncidentAction::Open, None), (IncidentAction::Resolve, Some("a"))] {
            recorder.send(&jira, "ops", &with_incident(Message::plain("m"), action), state);
        }
        let close = format!("POST {base}/v2/alerts/a/close?identifierType=alias");
        assert_eq!(recorder.calls(), [format!("POST {base}/v2/alerts"), close]);
        assert_eq!(recorder.header(0, "authorization"), Some("GenieKey key"));
    }
}
