//! Tests of what counts as delivered: acknowledgements, size limits, and messages with several parts.

use super::*;

const TEAMS: &str = "recipientUrls: {ops: 'https://a.test/powerautomate/a'}";

#[test]
fn a_web_page_is_no_acknowledgement() {
    for (kind, settings) in [
        ("alertmanager", "targets: [a.test]"),
        ("googlechat", "webhooks: {ops: 'https://a.test'}"),
        ("grafana", "{apiUrl: 'https://a.test', apiKey: key}"),
        ("mattermost", "{apiURL: 'https://a.test', token: key}"),
        ("opsgenie", "apiKeys: {ops: key}"),
        ("pagerdutyv2", "serviceKeys: {ops: key}"),
        ("slack", "token: key"),
        ("teams-workflows", TEAMS),
        ("telegram", "token: '1:key'"),
    ] {
        let page = Response { status: 200, body: b"\n<html>Sign in</html>".to_vec(), ..Response::default() };
        let mut recorder = Recorder { responses: [page].into(), ..Recorder::default() };
        let outcome = recorder.send(&service(kind, settings), "ops", &Message::plain("m"), None);
        assert!(matches!(&outcome, Outcome::Retry { reason, .. } if reason.contains("sign-in")), "{kind}: {outcome:?}");
    }
}

#[test]
fn a_long_text_and_a_long_list_are_shortened_to_the_limit() {
    let facts = json!(vec![json!({"name": "Deployment", "value": "web"}); 5_000]).to_string();
    let text = json!({"message": "größer ".repeat(20_000)});
    for (kind, settings, template, bytes_max) in [
        ("googlechat", "webhooks: {ops: 'https://a.test'}", text.clone(), 32_000),
        ("mattermost", "{apiURL: 'https://a.test', token: key}", text.clone(), 22_000),
        ("teams-workflows", TEAMS, text, 14_000),
        ("teams-workflows", TEAMS, json!({"message": "m", "teams-workflows": {"facts": facts}}), 14_000),
    ] {
        let (service, mut recorder) = (service(kind, settings), Recorder::default());
        assert_eq!(recorder.send(&service, "ops", &message(&service, template, &json!({})), None), SENT);
        let bytes = recorder.json(0).to_string().len();
        assert!((bytes_max / 2..=bytes_max).contains(&bytes), "{kind}: {bytes}");
    }
}

#[test]
fn a_retry_of_a_mail_goes_only_to_the_refused_recipients() {
    let email = service("email", "{host: mail.test, port: 25, from: hub@mail.test}");
    let mut recorder = Recorder { unknown_addresses: vec!["b@mail.test".to_owned()], ..Recorder::default() };
    let (to, message) = ("a@mail.test, b@mail.test", Message::plain("m"));
    assert_fails(&recorder.send(&email, to, &message, None), "1 of 2 recipients have the mail");
    recorder.unknown_addresses.clear();
    assert_eq!(recorder.send(&email, to, &message, None), SENT);
    assert_eq!(
        (recorder.mails[1].1.to.len(), &recorder.mails[1].1.recipients[..]),
        (2, &["b@mail.test".to_owned()][..])
    );
}

#[test]
fn a_malformed_address_does_not_stop_the_others() {
    let email = service("email", "{host: mail.test, port: 25, from: hub@mail.test}");
    let mut recorder = Recorder { unknown_addresses: vec!["b.mail.test".to_owned()], ..Recorder::default() };
    let to = "a@mail.test, b.mail.test";
    assert_eq!(email.check_recipient(to), Ok(()));
    assert_fails(&recorder.send(&email, to, &Message::plain("m"), None), "1 of 2 recipients have the mail");
    for invalid in ["", "b.mail.test", "a@mail.test, b@mail.test\r\nBcc: c@mail.test"] {
        assert!(email.check_recipient(invalid).is_err(), "{invalid:?}");
    }
}

#[test]
fn a_failed_update_does_not_repeat_the_reply() {
    let slack = service("slack", "token: key");
    let template = json!({"message": "m", "slack": {"groupingKey": "a", "deliveryPolicy": "PostAndUpdate"}});
    let reply = message(&slack, template, &json!({}));
    let mut recorder = Recorder::replying(&[(200, json!({"ok": true})), (429, json!({}))]);
    assert!(matches!(recorder.send(&slack, "ops", &reply, Some("C7 1.1")), Outcome::Retry { .. }));
    assert_eq!(recorder.send(&slack, "ops", &reply, Some("C7 1.1")), SENT);
    let methods: Vec<_> = recorder.requests.iter().filter_map(|request| request.url.rsplit('/').next()).collect();
    assert_eq!(methods, ["chat.postMessage", "chat.update", "chat.update"]);
}

#[test]
fn the_blocks_of_slack_are_shortened_to_its_limits() {
    let (slack, mut recorder) = (service("slack", "token: key"), Recorder::default());
    let text = json!({"type": "plain_text", "text": "x".repeat(5_000)});
    let mut blocks =
        vec![json!({"type": "header", "text": text}), json!({"type": "section", "text": text, "fields": [text]})];
    blocks.resize(60, json!({"type": "divider"}));
    let template = json!({"message": "m", "slack": {"blocks": json!(blocks).to_string()}});
    assert_eq!(recorder.send(&slack, "ops", &message(&slack, template, &json!({})), None), SENT);
    let sent: Value = serde_json::from_str(recorder.form(0)["blocks"].as_str().unwrap()).unwrap();
    let texts = [&sent[0]["text"], &sent[1]["text"], &sent[1]["fields"][0]];
    assert_eq!(texts.map(|it| it["text"].as_str().unwrap().len()), [150, 3_000, 2_000]);
    assert_eq!(sent.as_array().unwrap().len(), 50);
}
