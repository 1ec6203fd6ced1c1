//! Tests the values of notification templates.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use serde_json::json;
use windlass_template::{
    Limits,
    go::{Error, Session, Templates, TimeAndSeed, Type, Value},
    notification::{self, Record},
    sprig::Time,
};

/// 2026-03-02T10:05:00Z.
const NOW_MILLIS: i64 = 1_772_445_900_000;

fn render(text: &str) -> Result<String, Error> {
    let commit = notification::function(&[Type::Text], |arguments| {
        let commit = Record::new("Commit").field("Id", arguments.at(0).clone());
        let commit = commit.field("Date", Time::from_unix_millis(0));
        Ok(commit.method("Twice", &[Type::Text], |arguments| Ok(arguments.text(0).repeat(2).into())).into())
    });
    let app = json!({"name": "till", "count": 5, "started": "2026-03-02T10:00:00Z"});
    let data = [
        ("app".into(), notification::unstructured(&app)?),
        ("commit".into(), commit),
        ("secrets".into(), notification::bytes_map([("token", b"hi".as_slice())])),
        ("strings".into(), notification::strings_namespace()),
        ("time".into(), notification::time_namespace()),
    ];
    let mut templates = Templates::new(notification::functions());
    templates.parse("t", text)?;
    let now = TimeAndSeed { now_millis: NOW_MILLIS, seed: [0; 32] };
    let session = Session::new(&Limits::default(), Some(now));
    Ok(templates.execute("t", &Value::map(data.into()), &session)?.to_str().into_owned())
}

#[test]
fn functions_are_called_and_their_results_have_methods() {
    for (text, expected) in [
        ("{{call .strings.ToUpper .app.name}} {{.app.name | call .strings.ReplaceAll \"till\" \"till\"}}", "TILL till"),
        ("{{call .time.Parse .app.started}}", "2026-03-02 10:00:00 +0000 UTC"),
        ("{{(call .time.Now).Sub (call .time.Parse .app.started)}} {{.time.Minute}}", "5m0s 1m0s"),
        ("{{((call .time.Now).Add .time.Hour).Format .time.Kitchen}}", "11:05AM"),
        ("{{$d := now.Sub (call .time.Parse .app.started)}}{{$d.Minutes}} {{gt $d .time.Minute}}", "5 true"),
        ("{{$c := call .commit \"a1\"}}{{$c.Id}} {{$c.Date.Year}} {{$c.Twice \"x\"}}", "a1 1970 xx"),
        ("{{eq .app.count 5}} {{typeOf .app.count}}", "true int64"),
    ] {
        assert_eq!(render(text).as_deref(), Ok(expected), "{text}");
    }
}

#[test]
fn wrong_calls_fail() {
    for (text, expected) in [
        ("{{call .strings.ToUpper}}", "wrong number of args for .strings.ToUpper: got 0 want 1"),
        ("{{call .strings.ToUpper .app.count}}", "arg 0: value has type int64; should be string"),
        ("{{call .strings.ToUpper .app.none}}", "arg 0: value is nil; should be of type string"),
        ("{{call .strings.None}}", "call of nil"),
        ("{{call .time.Parse \"soon\"}}", "cannot parse \"soon\""),
        ("{{.time.Now}}", "can't print a function"),
        ("{{(call .commit \"a\").Author}}", "can't evaluate field Author in type Commit"),
        ("{{env \"HOME\"}}", "function \"env\" not defined"),
    ] {
        let message = render(text).unwrap_err().to_string();
        assert!(message.contains(expected), "{text}: {message}");
    }
}

#[test]
fn secrets_are_bytes() {
    let text = r#"{{$t := .secrets.token}}{{$t}} {{toString $t}} {{printf "%s" $t}} {{toJson $t}} {{len $t}}"#;
    assert_eq!(render(text).unwrap(), r#"[104 105] hi hi "aGk=" 2"#);
    assert_eq!(render(r#"<{{index .secrets "none" | toString}}>"#).unwrap(), "<>");
}
