//! Tests that printed values stay text in JSON, YAML, HTML, URLs and mail headers.

use proptest::{prelude::*, test_runner::RngSeed};

use super::{super::fields::Fields as _, *};

const ERROR: &str = "Pod \"a\" isn't valid:\n\tC:\\temp <b> & #1";

fn attachments(source: &str, app: &Value) -> Value {
    let slack = service("slack", "token: t");
    message(&slack, json!({"slack": {"attachments": source}}), app).part.embedded_json("attachments").unwrap()
}

fn webhook_body(source: &str, value: &str) -> String {
    let hook = service("webhook", "url: https://hook.test");
    message(&hook, json!({"webhook": {"ops": {"body": source}}}), &json!({"e": value})).part.text("body").to_owned()
}

fn card(source: &str, value: &str) -> Value {
    let chat = service("googlechat", "webhooks: {}");
    message(&chat, json!({"googlechat": {"cards": source}}), &json!({"e": value})).part.embedded_json("cards").unwrap()
}

#[test]
fn values_are_escaped_exactly_once_in_json() {
    let source = r#"[{"raw": "{{.e}}", "js": "{{js .e}}", "json": {{toJson .e}}, "after": "<{{.e}}>"}]"#;
    let expected = json!([{"raw": ERROR, "js": ERROR, "json": ERROR, "after": format!("<{ERROR}>")}]);
    assert_eq!(attachments(source, &json!({"e": ERROR})), expected);
}

#[test]
fn a_value_that_looks_like_json_stays_text() {
    for value in [r#"x", "color": "red"#, r"C:\temp"] {
        assert_eq!(attachments(r#"[{"text": "{{.e}}"}]"#, &json!({"e": value})), json!([{"text": value}]));
    }
}

#[test]
fn a_template_can_print_quotation_marks_on_purpose() {
    let source = r#"[{"mrkdwn_in": ["{{join "\",\"" .list}}"]}]"#;
    assert_eq!(attachments(source, &json!({"list": ["a", "b"]})), json!([{"mrkdwn_in": ["a", "b"]}]));
}

#[test]
fn invalid_json_falls_back_to_the_plain_message() {
    let slack = service("slack", "token: t");
    let part = json!({"attachments": "[{\"text\": {{.missing}}}]"});
    let plain = message(&slack, json!({"message": "m", "slack": part}), &json!({}));
    assert_eq!((plain.text.as_str(), plain.part.text("attachments")), ("m", ""));
    assert!(plain.warnings[0].contains("template.down: slack.attachments"), "{:?}", plain.warnings);
    assert_eq!(try_message(&slack, &[json!({"slack": part})], &json!({})).unwrap_err().path, "slack.attachments");
}

#[test]
fn only_json_bodies_of_webhooks_are_escaped() {
    assert_eq!(webhook_body(r#"{"a":  "{{.e}}"}"#, "x \"y\""), r#"{"a":  "x \"y\""}"#);
    assert_eq!(webhook_body("{}\n{\"a\": \"{{.e}}\"}", "\n"), "{}\n{\"a\": \"\\n\"}");
    assert_eq!(webhook_body(r#"[alert] "{{.e}}""#, "x \"y\""), r#"[alert] "x "y"""#);
}

#[test]
fn values_cannot_change_the_endpoint_of_a_webhook() {
    let hook = service("webhook", "url: https://hook.test/apps");
    let template = json!({"webhook": {"ops": {"path": "{{.p}}?m={{.e}}"}}});
    let mut recorder = Recorder::default();
    recorder.send(&hook, "", &message(&hook, template.clone(), &json!({"p": "a/b#", "e": "x&y=1\n"})), None);
    let escape = message(&hook, template, &json!({"p": "a/%2e%2E/admin", "e": ""}));
    assert_fails(&recorder.send(&hook, "", &escape, None), "`..`");
    assert_eq!(recorder.calls(), ["GET https://hook.test/apps/a/b%23?m=x%26y%3D1%0A"]);
}

#[test]
fn values_stay_text_in_html_mail_and_its_subject() {
    let email = service("email", "{host: mail.test, port: 25, from: hub@mail.test, html: true}");
    let template = json!({"message": "<p>{{.e}}</p>{{html .e}}", "email": {"subject": "{{.e}}"}});
    let written = message(&email, template, &json!({"e": "<i>&\r\nBcc: x"}));
    let mut recorder = Recorder::default();
    recorder.send(&email, "a@mail.test", &written, None);
    recorder.send(&email, "a@mail.test", &Message { use_defaults: true, ..written.clone() }, None);
    let (html, built_in) = (&recorder.mails[0].1, &recorder.mails[1].1);
    assert_eq!(html.body, "<p>&lt;i&gt;&amp;\r\nBcc: x</p>&lt;i&gt;&amp;\r\nBcc: x");
    assert_eq!((html.subject.as_str(), html.is_html), ("<i>&  Bcc: x", true));
    assert_eq!((&built_in.body, built_in.is_html), (&written.text, false));
}

#[test]
fn values_stay_text_in_every_style_of_yaml() {
    let source = "- a: {{.e}}\n  b: '{{.e}}'\n  c: \"{{.e}}\"\n  d: {{toJson .e}}\n  e: |-\n    {{.e}}";
    assert_eq!(card(source, ERROR), json!([{"a": ERROR, "b": ERROR, "c": ERROR, "d": ERROR, "e": ERROR}]));
    assert_eq!(card("- a: |-{{nindent 4 .e}}", "x: 1\ny"), json!([{"a": "x: 1\ny"}]));
}

#[test]
fn each_action_decides_how_its_own_value_is_escaped_in_json() {
    let path = r"C:\new\temp";
    for (neighbor, expected) in [
        (r#""{{printf "%.7s" .e}}""#, json!(r"C:\new\")),
        ("{{toJson .e}}", json!(path)),
        (r#""{{with js .e}}{{.}}{{end}}""#, json!(path)),
        (r#""{{replace ":" "\\\"" .e}}""#, json!(r#"C"\new\temp"#)),
        (r#""{{.e | replace "\\" "\\\\" | replace "\"" "\\\""}}""#, json!(path)),
        (r#""{{printf "%s\\n%s" "a" "b"}}""#, json!("a\nb")),
        (r#"["{{join "\",\"" (list 1 2)}}"]"#, json!(["1", "2"])),
    ] {
        let body = webhook_body(&[r#"{"path": "{{.e}}", "other": "#, neighbor, " }"].concat(), path);
        assert_eq!(body.parse::<Value>().unwrap(), json!({"path": path, "other": expected}), "{neighbor}");
    }
}

const FORM_HOOK: &str = "{url: 'https://hook.test', headers: [{name: Content-type, value: \
    'application/x-www-form-urlencoded; charset=utf-8'}]}";

#[test]
fn values_are_encoded_once_in_forms_and_queries() {
    let (hook, value) = (service("webhook", FORM_HOOK), "1.2+b &c=20%added");
    let pairs = r#"{{define "u"}}{{.}}{{end}}a={{.e}}&b={{urlquery .e}}&c={{with urlquery .e}}{{.}}{{end}}"#.to_owned()
        + r#"&d={{with $e := urlquery .e}}{{$e}}{{end}}&e={{template "u" urlquery .e}}&f={{replace " " "+" .e}}"#
        + "&g={{with urlquery .e}}{{range list $.e}}{{.}}{{end}}{{end}}";
    let template = json!({"webhook": {"ops": {"path": format!("?{pairs}"), "body": pairs}}});
    let mut recorder = Recorder::default();
    recorder.send(&hook, "", &message(&hook, template, &json!({"e": value})), None);
    let mut expected = json!({"a": value, "b": value, "c": value, "d": value, "e": value, "g": value});
    // A plus sign is the template's replacement for a space.
    expected["f"] = value.replace('+', " ").into();
    assert_eq!(recorder.form(0), expected);
    assert_eq!(recorder.requests[0].url.split_once('?').unwrap().1, recorder.requests[0].body);

    let json = message(&hook, json!({"message": r#"{"a": "b={{.e}}"}"#}), &json!({"e": value}));
    assert_eq!(json.text.parse::<Value>().unwrap(), json!({"a": format!("b={value}")}));
}

#[test]
fn a_preview_is_escaped_for_the_configured_services() {
    let part = json!({"message": "{{.e}}", "email": {"body": "{{.e}}"}, "webhook": {"ops": {"body": "a={{.e}}"}}});
    let (template, app) = (Template::parse("t", &part).unwrap().value, json!({"e": "<b>"}));
    let shown = |services: &[&Service]| preview(services, &[&template], false, &app, &mut Variables(&app)).unwrap();
    let settings = json!({"host": "mail.test", "port": 25, "from": "hub@mail.test", "html": true});
    let mail = Service::parse("email", "mail", &settings).unwrap().value;
    assert_eq!(shown(&[])["message"], "<b>");
    assert_eq!(shown(&[&mail])["message"], "&lt;b&gt;");
    let both = shown(&[&mail, &service("webhook", FORM_HOOK)]);
    assert_eq!(both["messages"], json!({"mail": "&lt;b&gt;", "ops": "<b>"}));
    assert_eq!([&both["email"]["body"], &both["webhook"]["ops"]["body"]], ["&lt;b&gt;", "a=%3Cb%3E"]);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn any_value_survives_a_json_string(value in "[\"\\\\\n\t{}\\[\\],:'unä😀\u{1}\u{f8f0} 0]{0,20}") {
        let body = webhook_body(r#"{"a": "{{.e}}", "b": ["\"{{.e}}"]}"#, &value);
        prop_assert_eq!(serde_json::from_str::<Value>(&body).unwrap(), json!({"a": value, "b": [format!("\"{value}")]}));
    }

    #[test]
    fn any_output_and_ranges_are_handled(
        text in "[\"\\\\\n{}\\[\\],:\\-&<?#ä\u{f8f0} 0]{0,30}",
        ranges in prop::collection::vec((0..40_usize, 0..40_usize), 0..4),
    ) {
        use super::super::{escape::Format, markup::Markup};
        let action = |(start, end)| go::PrintedAction { range: start..end, ..go::PrintedAction::default() };
        let rendered = Rendered { text, actions: ranges.into_iter().map(action).collect() };
        for format in [Format::RequestBody, Format::Markup, Format::UrlPath] {
            prop_assert!(rendered.clone().escape(format, Markup::Telegram, "").is_some());
        }
        for format in [Format::JsonList, Format::JsonObject, Format::YamlList] {
            let json = rendered.clone().escape(format, Markup::Slack, "attachments").filter(|json| !json.is_empty());
            prop_assert!(json.is_none_or(|json| serde_json::from_str::<Value>(&json).is_ok()));
        }
    }
}
