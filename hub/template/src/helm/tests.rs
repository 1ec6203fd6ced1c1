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
