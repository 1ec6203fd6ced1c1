//! Tests the engine features that charts need: values with methods, `include`, `tpl` and state shared between
//! templates.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::{collections::BTreeMap, rc::Rc};

use serde_json::json;
use windlass_template::{
    Limits,
    go::{Arguments, Call, Error, Function, Object, ParseCache, Session, Signature, Templates, Text, Type, Value},
    sprig,
};

/// A stand-in for a chart's `.Files`: a map by path, with methods.
#[derive(Debug)]
struct Files(BTreeMap<&'static str, &'static str>);

impl Object for Files {
    fn type_name(&self) -> &'static str {
        "engine.files"
    }

    fn plain(&self) -> Value {
        Value::map(self.0.iter().map(|(path, text)| ((*path).into(), (*text).into())).collect())
    }

    fn method(&self, name: &str) -> Option<Signature> {
        matches!(name, "Get" | "Glob").then_some(Signature { fixed: &[Type::Text], rest: None })
    }

    fn call(&self, name: &str, _: &Call<'_>, arguments: Arguments<'_>) -> Result<Value, Error> {
        let wanted = arguments.text(0);
        if name == "Get" {
            return Ok(self.0.get(&*wanted).copied().unwrap_or_default().into());
        }
        let end = wanted.trim_start_matches('*').to_owned();
        let found = self.0.iter().filter(|(path, _)| path.ends_with(&end)).map(|(path, text)| (*path, *text));
        Ok(Value::Object(Rc::new(Self(found.collect()))))
    }
}

/// Renders `text` as a template in a clone of the calling set, like Helm's `tpl`.
fn rendered(call: &Call<'_>, text: &str, data: &Value) -> Result<Text, Error> {
    let mut templates = call.templates.clone();
    templates.parse("tpl", text)?;
    templates.execute("tpl", data, call.session)
}

fn templates() -> Templates {
    let mut functions = sprig::functions();
    let include = Signature { fixed: &[Type::Text, Type::Any], rest: None };
    functions.insert("include", Function::new(include, |call, a| Ok(Value::Text(call.include(&a.text(0), a.at(1))?))));
    functions.insert("tpl", Function::new(include, |call, a| Ok(Value::Text(rendered(call, &a.text(0), a.at(1))?))));
    let mut templates = Templates::new(functions);
    templates.option("missingkey=zero").unwrap();
    let library = r#"{{ define "name" }}{{ .Values.name | trunc 5 }}{{ end }}{{ define "note" }}{{ set .Values "noted" true }}{{ end }}"#;
    templates.parse("library.tpl", library).unwrap();
    templates
}

fn render(text: &str) -> Result<String, Error> {
    let mut templates = templates();
    templates.parse("chart/page.yaml", text)?;
    let Value::Map(data) =
        Value::from_json(&json!({"Values": {"name": "example", "text": "{{ include \"name\" . }}!"}}))?
    else {
        panic!("a map")
    };
    let session = Session::new(&Limits::default(), None);
    let files = BTreeMap::from([("a.txt", "first"), ("b.txt", "second"), ("c.md", "third")]);
    session.insert(&data, "Files".into(), Value::Object(Rc::new(Files(files))));
    templates.execute("chart/page.yaml", &Value::Map(data), &session).map(|text| text.to_str().into_owned())
}

#[track_caller]
fn check(text: &str, expect: &str) {
    assert_eq!(render(text).unwrap(), expect, "{text}");
}

#[track_caller]
fn check_error(text: &str, expect: &str) {
    assert_eq!(render(text).unwrap_err().to_string(), expect, "{text}");
}

#[test]
fn values_have_methods() {
    check(r#"{{ .Files.Get "a.txt" | upper }}"#, "FIRST");
    check(
        r#"{{ range $path, $text := .Files.Glob "*.txt" }}{{ $path }}={{ $text }};{{ end }}"#,
        "a.txt=first;b.txt=second;",
    );
    check(
        r#"{{ (.Files.Glob "*.md").Get "c.md" }}{{ "c.md" | .Files.Get }}{{ len .Files }}{{ index .Files "c.md" }}"#,
        "thirdthird3third",
    );
    let place = "template: chart/page.yaml:1:9: executing \"chart/page.yaml\" at <.Files.Get>:";
    check_error("{{ .Files.Get }}", &format!("{place} wrong number of args for Get: want 1 got 0"));
    check_error(
        "{{ .Files.Get 1 }}",
        "template: chart/page.yaml:1:14: executing \"chart/page.yaml\" at <1>: expected string; found 1",
    );
}

#[test]
fn templates_include_each_other_and_texts() {
    check(r#"{{ include "name" . | quote }} {{ tpl .Values.text . }}"#, r#""examp" examp!"#);
    check(r#"{{ $_ := include "note" . }}{{ .Values.noted }}"#, "true");
    // Templates defined inside `tpl` are not visible afterwards.
    check_error(
        r#"{{ tpl "{{ define \"own\" }}{{ end }}" . }}{{ include "own" . }}"#,
        "template: chart/page.yaml:1:46: executing \"chart/page.yaml\" at <include \"own\" .>: error calling include: \
         template: no template \"own\"",
    );
    check_error(
        "{{ include \"name\" . }}{{ tpl \"{{ .Values.name.x }}\" . }}",
        "template: chart/page.yaml:1:25: executing \"chart/page.yaml\" at <tpl \"{{ .Values.name.x }}\" .>: error calling tpl: \
         template: tpl:1:10: executing \"tpl\" at <.Values.name.x>: can't evaluate field x in type interface {}",
    );
}

#[test]
fn cached_parsing_matches_separate_parsing() {
    let texts = ["{{ define \"d\" }}{{ .a.b }}{{ end }}{{ template \"d\" . }}", "{{ define \"x0\" }}taken{{ end }}"];
    for text in texts {
        let (mut apart, mut among, mut known) = (templates(), templates(), ParseCache::default());
        for name in ["x0", "x1", "x2"] {
            apart.parse(name, text).unwrap();
            among.parse_cached(name, text, &mut known).unwrap();
        }
        let session = Session::new(&Limits::default(), None);
        let data = Value::from_json(&json!({"a": 1})).unwrap();
        for name in ["x0", "x1", "x2", "d"] {
            assert_eq!(among.execute(name, &data, &session), apart.execute(name, &data, &session), "{name} {text}");
        }
    }
}

#[test]
fn recursive_includes_hit_a_limit() {
    // The hub and the CLI render on threads with 16 MiB of stack, so a quarter of that must be enough.
    let thread = std::thread::Builder::new().stack_size(4 << 20).spawn(|| {
        let text = r#"{{ define "loop" }}{{ include "loop" . }}{{ end }}{{ include "loop" . }}"#;
        assert!(matches!(render(text), Err(Error::Limit { .. })));
        let text = r#"{{ $_ := set .Values "text" "{{ tpl .Values.text . }}" }}{{ tpl .Values.text . }}"#;
        assert!(matches!(render(text), Err(Error::Limit { .. })));
    });
    thread.unwrap().join().unwrap();
}
