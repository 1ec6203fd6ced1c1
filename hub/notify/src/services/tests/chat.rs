//! Tests of the requests to chat services, Grafana, webhooks and SMTP servers.

use std::time::Duration;

use super::*;

fn slack() -> Service {
    service("slack", "{token: xoxb-secret, username: Bot, icon: ':ship:'}")
}

fn threaded(policy: &str) -> Message {
    message(&slack(), json!({"message": "up", "slack": {"groupingKey": "r1", "deliveryPolicy": policy}}), &json!({}))
}

#[test]
fn slack_continues_a_thread_by_the_delivery_policy() {
    for (policy, methods) in
        [("Post", &["postMessage"][..]), ("Update", &["update"]), ("PostAndUpdate", &["postMessage", "update"])]
    {
        let state = stored_state(Recorder::default().send(&slack(), "ops", &threaded(policy), None));
        let mut recorder = Recorder::default();
        assert_eq!(recorder.send(&slack(), "ops", &threaded(policy), Some(&state)), SENT);
        let expected: Vec<_> = methods.iter().map(|name| format!("POST https://slack.com/api/chat.{name}")).collect();
        assert_eq!(recorder.calls(), expected);
        for (index, method) in methods.iter().enumerate() {
            let (channel, field) = if *method == "update" { ("C7", "ts") } else { ("ops", "thread_ts") };
            assert_eq!([&recorder.form(index)["channel"], &recorder.form(index)[field]], [channel, "1.1"]);
        }
    }
}

#[test]
fn slack_threads_are_separate_for_each_channel() {
    let key = |recipient| threaded("Post").state_key(ServiceKind::Slack, recipient).unwrap();
    assert_ne!(key("ops"), key("dev"));
    assert_eq!(Message::plain("up").state_key(ServiceKind::Slack, "ops"), None);
}

#[test]
fn slack_starts_a_new_thread_if_the_first_message_was_deleted() {
    let mut recorder = Recorder::replying(&[(200, json!({"ok": false, "error": "message_not_found"}))]);
    assert_eq!(stored_state(recorder.send(&slack(), "ops", &threaded("Update"), Some("C7 0.9"))), "C7 1.2");
    assert_eq!(recorder.form(1).get("thread_ts"), None);
}

#[test]
fn slack_errors_are_temporary_or_permanent() {
    let outcome = |response| {
        let mut recorder = Recorder { responses: [response].into(), ..Recorder::default() };
        recorder.send(&slack(), "ops", &Message::plain("up"), None)
    };
    assert_fails(&outcome(response(200, &json!({"ok": false, "error": "not_in_channel"}))), "invite the Slack app");
    assert_fails(&outcome(response(200, &json!("a login page"))), "check apiURL");
    assert!(matches!(outcome(response(200, &json!({"ok": false, "error": "internal_error"}))), Outcome::Retry { .. }));
    let limited = Response { status: 429, retry_after: Some(Duration::from_secs(999_999)), ..Response::default() };
    let reason = "Slack returned HTTP 429".to_owned();
    assert_eq!(outcome(limited), Outcome::Retry { reason, retry_after: Some(Duration::from_secs(3600)) });
}

#[test]
fn later_templates_replace_a_slack_part_but_only_the_fields_of_a_mail() {
    let templates = [
        json!({"message": "first", "slack": {"username": "A", "icon": ":a:"}, "email": {"subject": "S", "body": "B"}}),
        json!({"message": "{{if false}}x{{end}}", "slack": {"username": "B"}, "email": {"body": "C"}}),
    ];
    let email = service("email", "{host: mail.test, port: 25, from: hub@mail.test}");
    let mut recorder = Recorder::default();
    for (service, recipient) in [(slack(), "ops"), (email, "a@mail.test, b@mail.test")] {
        recorder.send(&service, recipient, &try_message(&service, &templates, &json!({})).unwrap(), None);
    }
    let expected =
        json!({"channel": "ops", "text": "first", "username": "B", "icon_emoji": ":ship:", "attachments": "[]"});
    assert_eq!(recorder.form(0), expected);
    assert_eq!(recorder.header(0, "authorization"), Some("Bearer xoxb-secret"));
    let mail = &recorder.mails[0].1;
    assert_eq!((mail.subject.as_str(), mail.body.as_str(), mail.to.len()), ("S", "C", 2));
}

#[test]
fn preview_has_the_parts_of_all_services() {
    let value = json!({"message": "{{.n}}", "email": {"subject": "s{{.n}}"}, "webhook": {"h": {"body": "b{{.n}}"}}});
    let (template, app) = (Template::parse("t", &value).unwrap().value, json!({"n": "1"}));
    let expected = json!({"message": "1", "email": {"subject": "s1"}, "webhook": {"h": {"body": "b1", "path": ""}}});
    assert_eq!(preview(&[], &[&template], false, &app, &mut Variables(&app)).unwrap(), expected);
}

#[test]
fn a_webhook_uses_only_its_own_part() {
    let hook = service("webhook", "{url: 'https://hook.test/a/', basicAuth: {username: u, password: p}}");
    let mut recorder = Recorder::default();
    for name in ["ops", "other"] {
        let template = json!({"message": "text", "webhook": {name: {"method": "PUT", "path": "/b"}}});
        assert_eq!(recorder.send(&hook, "", &message(&hook, template, &json!({})), None), SENT);
    }
    assert_eq!(recorder.calls(), ["PUT https://hook.test/a/b", "GET https://hook.test/a/"]);
    assert_eq!([recorder.requests[0].body.as_str(), &recorder.requests[1].body], ["", "text"]);
    assert_eq!(recorder.header(0, "authorization"), Some("Basic dTpw"));
    assert_eq!(recorder.header(0, "content-type"), None);
}

#[test]
fn teams_gets_an_adaptive_card() {
    let teams = service("teams-workflows", "recipientUrls: {ops: 'https://a.api.powerplatform.com/f?sig=1'}");
    let part = json!({
        "title": "T",
        "facts": r#"[{"name": "Pods", "value": 3}]"#,
        "potentialAction": r#"[{"@type": "OpenUri", "name": "Open", "targets": [{"uri": "https://hub.test"}]}]"#,
    });
    let mut recorder = Recorder::default();
    for part in [part, json!({"title": "T", "adaptiveCard": r#"{"type": "AdaptiveCard"}"#})] {
        recorder.send(
            &teams,
            "ops",
            &message(&teams, json!({"message": "m", "teams-workflows": part}), &json!({})),
            None,
        );
    }
    let card = &recorder.json(0)["attachments"][0]["content"];
    assert_eq!(
        [&card["body"][0]["text"], &card["body"][1]["text"], &card["body"][2]["facts"][0]["value"]],
        ["T", "m", "3"]
    );
    assert_eq!(card["actions"], json!([{"type": "Action.OpenUrl", "title": "Open", "url": "https://hub.test"}]));
    assert_eq!(recorder.json(1)["attachments"][0]["content"], json!({"type": "AdaptiveCard"}));
    assert_fails(&recorder.send(&teams, "dev", &Message::plain("m"), None), "recipientUrls");
}

#[test]
fn telegram_sends_invalid_markdown_as_plain_text() {
    let telegram = service("telegram", "token: '1:key'");
    let mut recorder = Recorder::replying(&[(400, json!({"description": "Bad Request: can't parse entities"}))]);
    let text = message(&telegram, json!({"message": "max_pods"}), &json!({}));
    assert_eq!(recorder.send(&telegram, "-100|7", &text, None), SENT);
    assert_eq!(recorder.calls(), ["POST https://api.telegram.org/bot1:key/sendMessage"; 2]);
    assert_eq!(recorder.form(0)["parse_mode"], "Markdown");
    assert_eq!(recorder.form(1), json!({"chat_id": "-100", "message_thread_id": "7", "text": "max_pods"}));

    let mut recorder = Recorder::replying(&[(429, json!({"parameters": {"retry_after": 9}}))]);
    let outcome = recorder.send(&telegram, "news", &Message::plain("x".repeat(5000)), None);
    assert!(matches!(outcome, Outcome::Retry { retry_after: Some(wait), .. } if wait.as_secs() == 9));
    assert_eq!(recorder.form(0)["chat_id"], "@news");
    assert_eq!(recorder.form(0)["text"].as_str().unwrap().len(), 4096);
}

#[test]
fn telegram_uses_its_api_url() {
    let telegram = service("telegram", "{token: '1:key', apiURL: 'https://bots.test/api'}");
    let mut recorder = Recorder::default();
    assert_eq!(recorder.send(&telegram, "news", &Message::plain("text"), None), SENT);
    assert_eq!(recorder.calls(), ["POST https://bots.test/api/bot1:key/sendMessage"]);
}

#[test]
fn google_chat_cards_replace_the_text() {
    let chat = service("googlechat", "webhooks: {ops: 'https://chat.test/s?token=t&key=k'}");
    let part = json!({"threadKey": "a b", "cardsV2": "- header:\n    title: {{.n}}"});
    let mut recorder = Recorder::replying(&[(200, json!({"error": {"code": 400, "message": "bad card"}}))]);
    let card = message(&chat, json!({"message": "m", "googlechat": part}), &json!({"n": "12"}));
    assert_fails(&recorder.send(&chat, "ops", &card, None), "HTTP 400: bad card");
    let query = "key=k&messageReplyOption=REPLY_MESSAGE_FALLBACK_TO_NEW_THREAD&threadKey=a+b&token=t";
    assert_eq!(recorder.calls(), [format!("POST https://chat.test/s?{query}")]);
    assert_eq!(recorder.json(0)["text"], "");
    assert_eq!(recorder.json(0)["cardsV2"][0]["card"], json!({"header": {"title": "12"}}));
}

#[test]
fn grafana_and_mattermost_get_the_text() {
    let mut recorder = Recorder::default();
    recorder.send(&service("grafana", "{apiUrl: 'https://g.test/api/', apiKey: k}"), "a|b", &Message::plain("m"), None);
    recorder.send(&service("mattermost", "{apiURL: 'https://m.test', token: k}"), "c1", &Message::plain("m"), None);
    assert_eq!(recorder.calls(), ["POST https://g.test/api/annotations", "POST https://m.test/api/v4/posts"]);
    assert_eq!(recorder.json(0), json!({"time": NOW.0, "isRegion": false, "tags": ["a", "b"], "text": "m"}));
    assert_eq!(recorder.json(1), json!({"channel_id": "c1", "message": "m", "props": {"attachments": []}}));
}

#[test]
fn a_password_is_sent_only_over_tls_or_to_the_same_machine() {
    for (settings, security) in [
        ("host: mail.test, port: 587, username: u", MailSecurity::StartTls),
        ("host: 127.0.0.1.mail.test, port: 587, username: u", MailSecurity::StartTls),
        ("host: mail.test, port: 465, username: u", MailSecurity::Implicit),
        ("host: mail.test, port: 2465, tls: implicit", MailSecurity::Implicit),
        ("host: mail.test, port: 25", MailSecurity::Opportunistic),
        ("host: 127.0.0.1, port: 25, username: u", MailSecurity::Opportunistic),
    ] {
        let mut recorder = Recorder::default();
        let email = service("email", &format!("{{from: hub@mail.test, {settings}}}"));
        assert_eq!(recorder.send(&email, "a@mail.test", &Message::plain("m"), None), SENT);
        assert_eq!(recorder.mails[0].0.security, security, "{settings}");
    }
}
