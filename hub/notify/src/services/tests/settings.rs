//! Tests of the errors and warnings about settings and templates, and that they reveal no secrets.

use std::time::Duration;

use proptest::{prelude::*, test_runner::RngSeed};

use super::*;

fn parse(kind: &str, settings: &str) -> Result<Checked<Service>, InvalidField> {
    Service::parse(kind, "ops", &yaml::value(settings).unwrap())
}

#[test]
fn unsupported_services_are_refused_by_name() {
    for (kind, expected) in [("teams", "teams-workflows"), ("webex", "\"webex\""), ("Slack", "did you mean \"slack\"")]
    {
        let error = parse(kind, "{}").unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn errors_name_the_field_but_not_its_value() {
    for (kind, settings, path) in [
        ("webhook", "url: hunter2", "url"),
        ("webhook", "{url: 'https://a.test', headers: hunter2}", "headers"),
        ("webhook", "{url: 'https://a.test', headers: [{name: A, value: \"hunter2\\nB: 1\"}]}", "headers[0].value"),
        ("webhook", "{url: 'https://a.test', retryWaitMin: hunter2}", "retryWaitMin"),
        ("email", "{host: a.test, port: hunter2}", "port"),
        ("email", "{host: 'a.test:25', port: 25}", "host"),
        ("github", "{appID: hunter2}", "appID"),
        ("slack", "disableUnfurl: hunter2", "disableUnfurl"),
        ("alertmanager", "targets: ['http://hunter2']", "targets"),
    ] {
        let error = parse(kind, settings).unwrap_err();
        assert_eq!(error.path, path);
        assert!(!error.to_string().contains("hunter2"), "{error}");
    }
}

#[test]
fn fields_without_effect_are_reported() {
    let checked = parse("slack", "{TOKEN: hunter2, apiUrl: 'https://a.test', usernme: a, maxIdleConns: 3}").unwrap();
    assert_eq!(
        checked.warnings,
        [
            "maxIdleConns has no effect: all services share the hub's connection pool",
            "usernme is an unknown field and has no effect (did you mean \"username\"?)",
        ]
    );
    assert!(!format!("{checked:?}").contains("hunter2"));

    let teams = parse("teams-workflows", "recipientUrls: {old: 'https://a.webhook.office.com/webhookb2/x'}").unwrap();
    assert_eq!(teams.warnings, ["recipientUrls.old: expected the URL of a Power Automate workflow"]);

    let value = json!({"teams": {}, "slack": {"deliveryPolicy": "{{.x}}", "blocks": "[]"}, "message": "m"});
    let template = Template::parse("t", &value).unwrap();
    let paths: Vec<_> = template.warnings.iter().map(|warning| warning.split(' ').next().unwrap()).collect();
    assert_eq!(paths, ["slack.deliveryPolicy", "teams", "slack.deliveryPolicy"]);
    assert_eq!(template.value.sources(), [("message".to_owned(), "m"), ("slack.blocks".to_owned(), "[]")]);
}

#[test]
fn webhook_waits_are_durations_or_nanoseconds() {
    let policy = |settings: &str| service("webhook", &format!("{{url: 'https://a.test', {settings}}}")).retry_policy();
    assert_eq!(policy("retryMax: 0"), None);
    assert_eq!(policy("retryMax: -1").unwrap().wait(0, None), None);
    let policy = policy("retryWaitMin: 2s, retryWaitMax: 7000000000").unwrap();
    let waits = [0, 1, 2, 3].map(|retried| policy.wait(retried, None).as_ref().map(Duration::as_secs));
    assert_eq!(waits, [Some(2), Some(4), Some(7), None]);
}

#[test]
fn credentials_are_removed_from_a_servers_error() {
    let chat = service("googlechat", "webhooks: {ops: 'https://chat.test/s?token=secret%3Dtoken'}");
    let error = json!({"error": {"message": format!("bad\nsecret=token or secret%3Dtoken {}", "x".repeat(999))}});
    let outcome = Recorder::replying(&[(400, error)]).send(&chat, "ops", &Message::plain("m"), None);
    assert_fails(&outcome, "HTTP 400: bad *** or *** x");
    assert!(matches!(outcome, Outcome::Failed { reason } if reason.len() == 400));
}

#[test]
fn all_values_of_the_secret_are_removed_from_a_servers_error() {
    let data = [("service.googlechat".to_owned(), "webhooks: {ops: 'https://chat.test/s'}".to_owned())].into();
    let secrets = [("other".to_owned(), b"marker-value\n".to_vec())].into();
    let settings = crate::Settings::parse(crate::Scope::Central { self_service: false }, &data, &secrets);
    let error = json!({"error": {"message": "bad text marker-value"}});
    let chat = settings.service("googlechat").unwrap();
    let outcome = Recorder::replying(&[(400, error)]).send(chat, "ops", &Message::plain("marker-value"), None);
    assert!(matches!(outcome, Outcome::Failed { reason } if reason.contains("bad text") && !reason.contains("marker")));
}

/// Returns JSON whose keys and values are likely to reach the checks of some service.
fn likely_json() -> impl Strategy<Value = Value> {
    let keys = "url token host port from headers name value targets apiUrl apiKeys webhooks appID installationID \
                privateKey retryMax timeout message slack attachments github status webhook ops path alertmanager labels";
    let key = prop::sample::select(keys.split(' ').collect::<Vec<_>>());
    let text = "(https://)?[a1@:/?\\[\\]{}\"ä .-]{0,8}".prop_map(Value::from);
    prop_oneof![text, any::<i64>().prop_map(Value::from), Just(Value::Null)].prop_recursive(3, 24, 6, move |inner| {
        prop_oneof![
            1 => prop::collection::vec(inner.clone(), 0..3).prop_map(Value::from),
            4 => prop::collection::vec((key.clone(), inner), 0..6).prop_map(|entries| entries.into_iter().collect()),
        ]
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn a_message_is_sent_only_by_a_request(settings in likely_json(), template in likely_json()) {
        let template = Template::parse("t", &template).map(|checked| checked.value);
        for kind in ServiceKind::ALL {
            let Ok(Checked { value: service, .. }) = Service::parse(kind.as_str(), "ops", &settings) else { continue };
            let composed = compose(&service, &template.iter().collect::<Vec<_>>(), &settings, &mut Variables(&json!({})));
            let mut recorder = Recorder::default();
            let outcome = recorder.send(&service, "ops", &composed.unwrap_or_default(), None);
            prop_assert!(outcome != SENT || recorder.requests.len() + recorder.mails.len() > 0);
        }
    }
}

#[test]
fn only_the_administrators_services_are_central() {
    let data = [("service.googlechat".to_owned(), "webhooks: {ops: 'https://chat.test/s'}".to_owned())].into();
    let tenant = crate::Scope::Tenant { namespace: "shop".to_owned() };
    for (scope, is_central) in [(crate::Scope::Central { self_service: true }, true), (tenant, false)] {
        let settings = crate::Settings::parse(scope, &data, &Default::default());
        assert_eq!(settings.service("googlechat").unwrap().http_options().is_central, is_central);
    }
}
