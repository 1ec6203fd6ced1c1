//! Puts awkward text into every value of a notification, and parses each request as its service would.

use proptest::{prelude::*, test_runner::RngSeed};
use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

use super::{
    super::{fields::Fields as _, markup::Markup},
    *,
};

/// The fragments of which awkward text consists.
const FRAGMENTS: &[&str] = &[
    "<!channel>",
    "@channel",
    "@",
    "<users/all>",
    "<https://a.test|b>",
    "[b](https://a.test)",
    "<b>",
    "&",
    "&#64;all",
    "*",
    "_",
    "a_b",
    "`",
    "```",
    "~~",
    "|",
    "\\",
    "\"",
    "'",
    "\n",
    " ",
    "#",
    "?x=1",
    "+",
    "%",
    "/",
    "=",
    ";",
    ")",
    "]",
    "{\"a\": 1}",
    ": ",
    "$(id)",
    "ä😀",
    "\u{f8f0}0\u{f8f0}",
    "\\u003c",
    "word",
];

fn awkward_text() -> impl Strategy<Value = String> {
    prop::collection::vec(prop::sample::select(FRAGMENTS), 1..8).prop_map(|parts| format!("({})", parts.concat()))
}

/// Sends a template with `value` as `.v`.
fn send(kind: &str, settings: &str, template: Value, value: &str) -> Recorder {
    let (service, mut recorder) = (service(kind, settings), Recorder::default());
    let message = message(&service, template, &json!({"v": value}));
    assert_eq!(message.warnings, [""; 0]);
    assert_eq!(recorder.send(&service, "ops@a.test", &message, None), SENT);
    recorder
}

/// Returns the visible characters of a text, and checks that it mentions no user.
#[track_caller]
fn visible(text: &str) -> String {
    let mut words = text.split(|it: char| !it.is_alphanumeric() && it != '@');
    assert!(!words.any(|word| word.len() > 1 && word.starts_with('@')), "a mention in {text:?}");
    text.replace('\u{200b}', "")
}

/// Decodes HTML or Slack's text, which must contain no tag.
#[track_caller]
fn decode_html(text: &str) -> String {
    assert!(!text.contains(['<', '>']), "a tag in {text:?}");
    let references = [("&lt;", "<"), ("&gt;", ">"), ("&#34;", "\""), ("&#39;", "'"), ("&amp;", "&")];
    references.iter().fold(text.to_owned(), |text, (reference, character)| text.replace(reference, character))
}

/// Parses Markdown. Returns its text, with `‹` and `›` around each element other than a paragraph.
fn parse_markdown(text: &str) -> String {
    let piece = |event| match event {
        Event::Text(text) | Event::InlineHtml(text) | Event::Html(text) => text.to_string(),
        Event::Code(text) => format!("‹{text}›"),
        Event::Start(Tag::Paragraph) | Event::End(TagEnd::Paragraph) | Event::SoftBreak | Event::HardBreak => {
            String::new()
        }
        Event::End(_) => "›".to_owned(),
        _ => "‹".to_owned(),
    };
    Parser::new_ext(text, Options::ENABLE_STRIKETHROUGH).map(piece).collect()
}

/// Parses Telegram's Markdown by the rules of its Bot API. Returns the plain text, and the text of the entities.
fn parse_telegram(text: &str) -> (String, String) {
    let (mut plain, mut marked, mut characters) = (String::new(), String::new(), text.chars().peekable());
    while let Some(character) = characters.next() {
        match character {
            '\\' => plain.push(characters.next_if(|next| "_*`[".contains(*next)).unwrap_or(character)),
            '_' | '*' | '`' | '[' => {
                let end = if character == '[' { ']' } else { character };
                assert!(characters.clone().any(|it| it == end), "an entity does not end in {text:?}");
                let content: String = characters.by_ref().take_while(|it| *it != end).collect();
                plain.push_str(&content);
                marked.push_str(&content);
            }
            _ => plain.push(character),
        }
    }
    (plain, marked)
}

fn without_spaces(text: &str) -> String {
    text.replace([' ', '\n'], "")
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

fn check_slack(value: &str) {
    let attachments = r#"[{"title_link": "{{.v}}", "text": "{{.v}}", "fields": [{"value": "{{.v}}"}]}]"#;
    let blocks = r#"[{"type": "section", "text": {"text": {{toJson .v}}, "type": "mrkdwn"}},
        {"type": "header", "text": {"type": "plain_text", "text": {{toJson .v}}}}]"#;
    let template = json!({"message": "<!here> {{.v}}", "slack": {"attachments": attachments, "blocks": blocks}});
    let form = send("slack", "token: t", template, value).form(0);
    let [attachments, blocks] = ["attachments", "blocks"].map(|it| text(&form[it]).parse::<Value>().unwrap());
    let (message, attachment) = (text(&form["text"]).strip_prefix("<!here> ").unwrap(), &attachments[0]);
    let fields = [&attachment["text"], &attachment["fields"][0]["value"], &blocks[0]["text"]["text"]].map(text);
    for escaped in fields.into_iter().chain([message]) {
        assert_eq!(visible(&decode_html(escaped)), value);
    }
    assert_eq!([&attachment["title_link"], &blocks[1]["text"]["text"]], [value, value]);
}

fn check_mattermost(value: &str) {
    let attachments = r#"[{"title_link": "{{.v}}", "text": "{{.v}}", "fields": [{"value": "{{.v}}"}]}]"#;
    let message = "**A** {{.v}} [link](https://a.test/{{.v}}) `{{.v}}`";
    let template = json!({"message": message, "mattermost": {"attachments": attachments}});
    let post = send("mattermost", "{apiURL: 'https://m.test', token: t}", template, value).json(0);
    let shown = |field: &Value| without_spaces(&visible(&parse_markdown(text(field))));
    let expected = format!("‹A›{value}‹link›‹{}›", value.replace('`', "'"));
    assert_eq!(shown(&post["message"]), without_spaces(&expected));
    let attachment = &post["props"]["attachments"][0];
    for field in [&attachment["text"], &attachment["fields"][0]["value"]] {
        assert_eq!(shown(field), without_spaces(value));
    }
    assert_eq!(attachment["title_link"], value);
}

fn check_teams(value: &str) {
    // Teams has neither headings, nor HTML, nor code blocks, so the parser must not see them.
    let value = &value.replace(['#', '<', '~'], "");
    let part = json!({
        "title": "{{.v}}",
        "facts": r#"[{"name": "{{.v}}", "value": "{{.v}}"}]"#,
        "potentialAction": r#"[{"@type": "OpenUri", "name": "{{.v}}", "targets": [{"uri": "{{.v}}"}]}]"#,
    });
    let settings = "recipientUrls: {ops@a.test: 'https://a.api.powerplatform.com/f'}";
    let sent = send("teams-workflows", settings, json!({"message": "{{.v}}", "teams-workflows": part}), value).json(0);
    let card = &sent["attachments"][0]["content"];
    let (body, action) = (&card["body"], &card["actions"][0]);
    for field in [&body[0]["text"], &body[1]["text"], &body[2]["facts"][0]["title"], &body[2]["facts"][0]["value"]] {
        assert_eq!(without_spaces(&parse_markdown(text(field))), without_spaces(value));
    }
    assert_eq!([&action["title"], &action["url"]], [value, value]);
}

fn check_google_chat(value: &str) {
    let settings = "webhooks: {ops@a.test: 'https://chat.test/s'}";
    let sent = send("googlechat", settings, json!({"message": "<users/7> {{.v}}"}), value).json(0);
    let message = text(&sent["text"]).strip_prefix("<users/7> ").unwrap();
    assert!(message.split('<').skip(1).all(|rest| rest.starts_with(' ')), "{message}");
    assert_eq!(without_spaces(message), without_spaces(value));

    let cards = "- header: {title: '{{.v}}'}\n  sections:\n  - widgets:\n    - textParagraph: {text: \"<b>{{.v}}\"}\n    \
        - decoratedText: {text: {{toJson .v}}}\n    - textParagraph:\n        text: |-{{nindent 10 .v}}";
    let sent = send("googlechat", settings, json!({"googlechat": {"cardsV2": cards}}), value).json(0);
    let card = &sent["cardsV2"][0]["card"];
    let widgets = &card["sections"][0]["widgets"];
    assert_eq!(card["header"]["title"], value);
    assert_eq!(decode_html(text(&widgets[0]["textParagraph"]["text"]).strip_prefix("<b>").unwrap()), value);
    assert_eq!(decode_html(text(&widgets[1]["decoratedText"]["text"])), value);
    assert_eq!(decode_html(text(&widgets[2]["textParagraph"]["text"])), value);
}

fn check_telegram(value: &str) {
    // Without its last character, the value can end with a backslash.
    let value = value.strip_suffix(')').unwrap();
    let form = send("telegram", "token: '1:key'", json!({"message": "{{.v}}*{{.v}}*"}), value).form(0);
    let (plain, marked) = parse_telegram(text(&form["text"]));
    assert_eq!(visible(&plain), value.repeat(2));
    assert_eq!(marked.replace('\u{200b}', ""), value.replace('*', ""));
}

fn check_mail(value: &str) {
    let settings = "{host: mail.test, port: 25, from: hub@mail.test, html: true}";
    let mail = send("email", settings, json!({"message": "<p>{{.v}}"}), value).mails.remove(0).1;
    assert_eq!(decode_html(mail.body.strip_prefix("<p>").unwrap()), value);
}

fn check_webhook(value: &str) {
    let path = "/a/{{.v}}/b?plain={{.v}}&encoded={{urlquery .v}}{{$e := urlquery .v}}&variable={{$e}}";
    let template = json!({"webhook": {"ops": {"path": path, "body": r#"{"v": "{{.v}}"}"#}}});
    let sent = send("webhook", "url: https://hook.test", template, value);
    assert_eq!(sent.json(0), json!({"v": value}));
    let url = &sent.requests[0].url;
    assert!(url.bytes().all(|byte| byte.is_ascii_graphic() && !b"#\\".contains(&byte)), "{url}");
    let (path, query) = url.split_once('?').unwrap();
    assert_eq!(path.matches('/').count(), 5 + value.matches('/').count());
    assert_eq!(percent::decode(path), format!("https://hook.test/a/{value}/b"));
    let decode = |pair: &str| percent::decode(&pair.split_once('=').unwrap().1.replace('+', " "));
    assert_eq!(query.split('&').map(decode).collect::<Vec<_>>(), [value; 3]);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn every_service_shows_a_value_as_text(value in awkward_text()) {
        for check in [check_slack, check_mattermost, check_teams, check_google_chat, check_telegram, check_mail] {
            check(&value);
        }
        check_webhook(&value);
    }
}

#[test]
fn markup_comes_from_the_template_or_from_a_raw_value() {
    for (source, expected) in [
        ("{{.v}}", "&lt;@\u{200b}U1&gt;"),
        ("{{raw .v}} {{.v | raw}} {{$v := raw .v}}{{$v}}", "<@U1> <@U1> <@U1>"),
        ("{{$v := raw .v}}{{range $v := list .v}}{{$v}}{{end}}", "&lt;@\u{200b}U1&gt;"),
        (r#"{{ternary "<!here>" "" true}} {{$m := "<!here>"}}{{$m}}"#, "<!here> <!here>"),
        (r#"{{default "<!here>" .v}}"#, "&lt;@\u{200b}U1&gt;"),
        ("{{html .v}}", "&lt;@\u{200b}U1&gt;"),
        (r#"<@{{trimAll "<@>" .v}}>"#, "<@U1>"),
    ] {
        assert_eq!(
            send("slack", "token: t", json!({"message": source}), "<@U1>").form(0)["text"],
            expected,
            "{source}"
        );
    }
}

#[test]
fn an_encoded_or_raw_value_stays_in_a_url() {
    let template = json!({"webhook": {"ops": {"path": r#"{{replace "/" "%2F" .v}}/{{raw .v}}"#}}});
    let sent = send("webhook", "url: https://hook.test", template, "a/b?c");
    assert_eq!(sent.calls(), ["GET https://hook.test/a%2Fb%3Fc/a/b?c"]);
}

fn escaped(markup: Markup, source: &str, value: &str) -> String {
    Variables(&json!({"v": value})).render(source).unwrap().to_markup(markup)
}

#[test]
fn a_literal_replacement_is_markup_and_the_rest_of_the_value_is_text() {
    for markup in [Markup::Telegram, Markup::Mattermost, Markup::Teams] {
        for source in [
            r#"{{.v | replace "_" "\\_"}}"#,
            r#"{{$new := "\\_"}}{{$v := replace "_" $new .v}}{{trunc 50 $v}}"#,
            r#"{{regexReplaceAll "([_*])" .v "\\${1}"}}"#,
        ] {
            assert_eq!(escaped(markup, source, "new_cart *"), r"new\_cart \*", "{markup:?}: {source}");
        }
    }
    for (markup, source, value, expected) in [
        (Markup::Html, r#"{{.v | html | replace "\n" "<br>"}}"#, "a\n<br>", "a<br>&lt;br&gt;"),
        (Markup::Html, r#"{{.v | replace "\"" "&quot;"}}"#, "\"<i>", "&quot;&lt;i&gt;"),
        (Markup::Slack, r#"{{.v | replace "_" "-"}}"#, "a_<!channel>", "a-&lt;!channel&gt;"),
        (Markup::Slack, r#"{{replace "a" .v "a"}}"#, "<!here>", "&lt;!here&gt;"),
        (Markup::Slack, r#"{{regexReplaceAll "x(.)" .v "<$1>"}}"#, "<!here>", "&lt;!here&gt;"),
        (Markup::Slack, r#"{{replace "a" "<!here>" "a "}}{{replace "_" "-" .v}}"#, "<!here>", "<!here> &lt;!here&gt;"),
    ] {
        assert_eq!(escaped(markup, source, value), expected, "{source}");
    }
}

#[test]
fn a_replacement_is_markup_in_json_unless_it_only_escapes_for_json() {
    let chat = service("mattermost", "{apiURL: 'https://m.test', token: t}");
    for (action, expected) in [
        (r#""{{replace "_" "\\\\_" .v}}""#, r"a\_b\<"),
        (r#"{{replace "_" "\\_" .v | toJson}}"#, r"a\_b\<"),
        (r#""{{replace "<" "\\u003c" .v}}""#, r"a_b\<"),
    ] {
        let attachments = [r#"[{"text": "#, action, " }]"].concat();
        let written = message(&chat, json!({"mattermost": {"attachments": attachments}}), &json!({"v": "a_b<"}));
        assert_eq!(written.part.embedded_json("attachments").unwrap(), json!([{"text": expected}]), "{action}");
    }
}

#[test]
fn escaping_keeps_urls_working() {
    let (azure, npm) = ("https://acme@dev.azure.test/shop/_git/~deploy", "https://npm.test/@acme/shop");
    for markup in [Markup::Mattermost, Markup::Teams] {
        assert_eq!(escaped(markup, "{{.v}}/commit", azure), format!("{azure}/commit"));
        assert_eq!(escaped(markup, "https://a.test/{{.v}}", "_a _b_"), r"https://a.test/_a \_b\_");
    }
    assert_eq!(escaped(Markup::Slack, "<{{.v}}|pkg>", npm), format!("<{npm}|pkg>"));
    assert_eq!(escaped(Markup::Slack, "<{{.v}}|pkg>", "@U1"), "<@\u{200b}U1|pkg>");
    let link = escaped(Markup::Slack, "<https://a.test/{{.v}}|{{.v}}>", "a|b @c");
    assert_eq!(link, "<https://a.test/a%7Cb%20@c|a|b @\u{200b}c>");
    for markup in [Markup::Slack, Markup::Mattermost, Markup::Telegram] {
        assert_eq!(escaped(markup, "{{.v}}", npm), "https://npm.test/%40acme/shop");
    }
}
