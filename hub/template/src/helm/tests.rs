//! Tests for the results and error messages of Helm's template functions.

use serde_json::json;

use super::*;
use crate::{
    Limits,
    go::{Session, Templates},
};

#[track_caller]
fn rendered(text: &str) -> String {
    let mut templates = Templates::new(functions());
    templates.parse("a.yaml", text).unwrap();
    let data = Value::from_json(&json!({"name": "shop", "text": "{{ .name }}", "port": 80, "none": null})).unwrap();
    let text = templates.run("a.yaml", &data, &Session::new(&Limits::default(), None));
    text.map_or_else(|error| error.to_string(), |text| utf8(&without_no_value(text)))
}

#[test]
fn include_and_tpl_render_templates() {
    assert_eq!(rendered(r#"{{ define "a" }}<{{ .name }}>{{ end }}{{ include "a" . | upper }}"#), "<SHOP>");
    assert_eq!(rendered(r#"{{ tpl .text . }}{{ tpl "plain <no value>" . }}"#), "shopplain ");
    assert_eq!(rendered(r#"{{ tpl "{{ define \"b\" }}b{{ end }}{{ include \"b\" . }}" . }}"#), "b");
    let absent = rendered(r#"{{ include "nowhere" . }}"#);
    assert!(absent.ends_with(r#"template: no template "nowhere" associated with template "gotpl""#), "{absent}");
}

#[test]
fn required_fails_for_a_missing_value() {
    assert_eq!(rendered(r#"{{ required "no" .port }}"#), "80");
    for missing in ["none", "absent"] {
        let text = rendered(&format!("{{{{ required \"give one\" .{missing} }}}}"));
        assert!(text.contains("HELM_ERR_STARTgive oneHELM_ERR_END"), "{text}");
    }
}

#[test]
fn bad_input_becomes_a_value() {
    assert_eq!(rendered(r#"{{ (fromJson "a").Error }}"#), "invalid character 'a' looking for beginning of value");
    for (text, message) in [
        ("", "unexpected end of JSON input"),
        ("- 1", "invalid character ' ' in numeric literal"),
        ("1: 2", "invalid character ':' after top-level value"),
        ("{a: 1}", "invalid character 'a' looking for beginning of object key string"),
        ("[1 2]", "invalid character '2' after array element"),
        ("{}", "json: cannot unmarshal object into Go value of type []interface {}"),
    ] {
        assert_eq!(rendered(&format!("{{{{ index (fromJsonArray {text:?}) 0 }}}}")), message, "{text}");
    }
}

#[test]
fn toml_has_tables_after_plain_values() {
    let text = r#"{{ dict "b" (dict "c" 1.0 "t" (dict "x" "y")) "a" (list 1 2) "l" (list (dict "n" 1)) | toToml }}"#;
    assert_eq!(rendered(text), "a = [1, 2]\n\n[b]\n  c = 1.0\n  [b.t]\n    x = \"y\"\n\n[[l]]\n  n = 1\n");
    assert_eq!(rendered(r#"{{ fromToml "a = 1\n[b]\nc = [1.5]" | toJson }}"#), r#"{"a":1,"b":{"c":[1.5]}}"#);
}

#[test]
fn only_must_to_duration_fails_for_an_invalid_duration() {
    for (argument, message) in [
        (r#"" ""#, "empty duration"),
        (r#""1d""#, r#"could not parse duration "1d""#),
        (".none", "invalid duration"),
        ("true", "unsupported duration type bool"),
        ("9223372037", "duration seconds overflow: 9223372037"),
        ("1e10", "duration seconds overflow: 1e+10"),
    ] {
        let text = rendered(&format!("{{{{ mustToDuration {argument} }}}}"));
        assert!(text.ends_with(&format!("error calling mustToDuration: {message}")), "{text}");
        assert_eq!(rendered(&format!("{{{{ durationSeconds {argument} }}}}")), "0", "{argument}");
    }
}

#[test]
fn durations_are_read_from_strings_and_seconds() {
    for (expression, expected) in [
        (r#"mustToDuration " 2.5 ""#, "2.5s"),
        ("mustToDuration .port", "1m20s"),
        (r#"durationNanoseconds "1us""#, "1000"),
        (r#"durationMicroseconds "1.5ms""#, "1500"),
        ("durationMilliseconds -2", "-2000"),
        (r#"mustToDuration "90s" | durationMinutes"#, "1.5"),
        (r#"durationHours "90m""#, "1.5"),
        (r#"durationDays "36h""#, "1.5"),
        (r#"durationWeeks "84h""#, "0.5"),
        (r#"durationRoundTo "90s" "1m""#, "2m0s"),
        (r#"durationTruncateTo "90s" 60"#, "1m0s"),
        (r#"durationRoundTo "90s" "never""#, "1m30s"),
    ] {
        assert_eq!(rendered(&format!("{{{{ {expression} }}}}")), expected, "{expression}");
    }
}
