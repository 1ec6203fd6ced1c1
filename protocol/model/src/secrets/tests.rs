//! Tests of masks and of redacted messages.

use proptest::prelude::*;
use serde_json::json;

use super::*;

fn secret(value: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Secret",
        "metadata": {"name": "login", "namespace": "shop", "annotations": {"token": value, "team": "web"}},
        "data": {"password": value, "user": "c2FtZQ=="},
    })
}

fn masked_diff(desired: &str, live: &str, is_managed: bool) -> LiveObject {
    let (target, live) = (Some(secret(desired)), Some(secret(live)));
    let key = ResourceKey::of(&secret(""));
    let mut object =
        LiveObject { key, predicted: target.clone(), target, normalized: live.clone(), live, ..LiveObject::default() };
    mask_states(&mut object, is_managed, &annotation_names("token, absent"));
    object
}

#[test]
fn a_diff_shows_which_value_changes() {
    assert!(MASK != CHANGED_MASK && [MASK, CHANGED_MASK].iter().all(|mask| STANDARD.decode(mask).is_ok()));
    let object = masked_diff("new", "old", true);
    let (predicted, live) = (object.predicted.as_ref().unwrap(), object.normalized.as_ref().unwrap());
    assert_eq!(predicted["data"], json!({"password": CHANGED_MASK, "user": MASK}));
    assert_eq!(predicted["metadata"]["annotations"], json!({"token": CHANGED_MASK, "team": "web"}));
    assert_eq!(live["data"], json!({"password": MASK, "user": MASK}));
    let unchanged = masked_diff("old", "old", true);
    assert_eq!(unchanged.predicted, unchanged.normalized);
    let mut again = object.clone();
    mask_states(&mut again, true, &annotation_names("token"));
    assert_eq!(again, object);
}

#[test]
fn a_mistyped_secret_is_masked_and_other_kinds_are_not() {
    let mut mistyped = json!({"apiVersion": "v1beta1", "kind": "Secret", "data": {"a": "x"}, "stringdata": {"b": "y"}});
    mask(&mut mistyped, &[]);
    assert_eq!((&mistyped["data"]["a"], &mistyped["stringdata"]), (&json!(MASK), &json!(MASK)));
    let original = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"annotations": {"token": "x"}}});
    let mut config_map = original.clone();
    mask(&mut config_map, &annotation_names("token"));
    assert_eq!(config_map, original);
}

#[test]
fn input_that_the_api_server_quotes_is_masked_without_being_known() {
    for (message, expected) in [
        (
            r#" "" is invalid: patch: Invalid value: "{\"data\":{\"a\":\"b2xk\",\"b\":1}}": cannot unmarshal number"#,
            r#" "" is invalid: patch: Invalid value: ++++++++: cannot unmarshal number"#,
        ),
        ("patch: Invalid value: map[data:map[a:b2xk]]: wrong", "patch: Invalid value: ++++++++: wrong"),
        (r#"patch: Invalid value: "{\"data\":{\"a\":\"cut off"#, "patch: Invalid value: ++++++++"),
        (
            ".stringData.pin: expected string, got &value.valueUnstructured{Value:42}",
            ".stringData.pin: expected string, got ++++++++",
        ),
        (r#"[metadata.name: Invalid value: "A": bad"#, r#"[metadata.name: Invalid value: "A": bad"#),
    ] {
        assert_eq!(redact(message, &[]), expected);
        assert_eq!(redact(expected, &[]), expected);
    }
}

#[test]
fn short_values_do_not_damage_the_message() {
    let source = json!({"metadata": {"namespace": "shop"}, "stringData": {"a": "den", "b": "shop", "c": "1"}});
    assert_eq!(redact("rule 1 denied 'den' in shop", &[&source]), "rule 1 denied '++++++++' in shop");
}

proptest! {
    #[test]
    fn masks_depend_only_on_whether_a_managed_value_changes(desired in ".{0,40}", live in ".{0,40}") {
        let reference = masked_diff("a", if desired == live { "a" } else { "b" }, true);
        prop_assert_eq!(masked_diff(&desired, &live, true), reference);
        prop_assert_eq!(masked_diff(&desired, &live, false), masked_diff(&live, &live, false));
    }

    #[test]
    fn no_spelling_of_a_value_survives(value in "Zq[a-z0-9\"\\\\ :{}\n]{1,30}7") {
        let encoded = STANDARD.encode(&value);
        let sources = [
            json!({"data": {"a": encoded}}),
            json!({"stringData": {"a": value}}),
            json!([{"op": "add", "path": "/data/a", "value": encoded}]),
        ];
        for source in &sources {
            for quoted in [value.clone(), encoded.clone(), json!(value).to_string()] {
                let redacted = redact(&format!("policy denied <{quoted}> here"), &[source]).replace('"', "");
                prop_assert_eq!(redacted, "policy denied <++++++++> here");
            }
        }
    }
}
