//! Tests that templates that use too many resources fail with an error, and that no template causes a panic.
//!
//! These tests run on threads with a 2 MiB stack, like the hub's. A stack overflow would abort the process.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use proptest::prelude::*;
use serde_json::{Value, json};
use windlass_template::{GoTemplate, Limits, TemplateErrorKind, go::TimeAndSeed};

fn render(text: &str) -> Result<Value, TemplateErrorKind> {
    let circumstances = TimeAndSeed { now_millis: 0, seed: [0; 32] };
    let template = GoTemplate::parse(&Value::from(text), &[]).map_err(|error| error.kind)?;
    let data = json!({"a": "text", "list": [1, 2, 3], "map": {"k": "v"}});
    template.with_time_and_seed(circumstances).render(&data, &Limits::default()).map_err(|error| error.kind)
}

#[track_caller]
fn check_limit(text: &str, limit: &str) {
    match render(text) {
        Err(TemplateErrorKind::Limit { name, .. }) => assert_eq!(name, limit, "{text:.80}"),
        other => panic!("{text:.80}: {other:.200?}"),
    }
}

#[test]
fn a_time_beyond_the_range_of_nanoseconds_does_not_panic() {
    assert!(render(r#"{{ (toDate "2006-01-02 15:04:05.000" "9999-01-01 00:00:00.678").UnixNano }}"#).is_ok());
}

#[test]
fn endless_templates_hit_a_limit() {
    check_limit("{{ range 100000000000 }}{{ end }}", "steps");
    check_limit("{{ range until 2000000000 }}{{ end }}", "steps");
    check_limit("{{ range 100000 }}{{ range 100000 }}{{ end }}{{ end }}", "steps");
    check_limit(r#"{{ define "x" }}{{ template "x" . }}{{ end }}{{ template "x" . }}"#, "levels of nested templates");
    check_limit(
        r#"{{ define "x" }}{{ if true }}{{ with . }}{{ template "x" (list .) }}{{ end }}{{ end }}{{ end }}{{ template "x" . }}"#,
        "levels of nested templates",
    );
    check_limit(r#"{{ range 1000 }}{{ $x := bcrypt "a" }}{{ end }}"#, "steps");
    check_limit(
        &format!(
            "{{{{ range 1000 }}}}{{{{ $x := regexFind `(a|a)*{}` (repeat 100000 `a`) }}}}{{{{ end }}}}",
            "a?".repeat(200)
        ),
        "steps",
    );
}

#[test]
fn large_results_are_refused_before_they_are_made() {
    check_limit(r#"{{ repeat 1000000000000 "a" }}"#, "bytes");
    check_limit(r#"{{ $x := "aaaaaaaaaa" }}{{ range 60 }}{{ $x = printf "%s%s" $x $x }}{{ end }}"#, "bytes");
    check_limit(r#"{{ $x := repeat 100000 "a" }}{{ replace "" $x $x }}"#, "bytes");
    check_limit(r#"{{ $x := repeat 100000 "a" }}{{ regexReplaceAll "" $x $x }}"#, "bytes");
    check_limit(r#"{{ $x := repeat 100000 "\n" }}{{ indent 100000 $x }}"#, "bytes");
    check_limit(r#"{{ $x := until 10000 }}{{ join (repeat 10000 "a") $x }}"#, "bytes");
    check_limit(r#"{{ wrapWith 1 (repeat 100000 "a") (repeat 100000 "b") }}"#, "steps");
    check_limit(r#"{{ range 100 }}{{ printf "%0999999d" 1 }}{{ end }}"#, "bytes");
    check_limit(r#"{{ printf "%999999d%999999d" 1 1 }}"#, "bytes");
    check_limit(r#"{{ printf "%.999999f%.999999f" 1.0 1.0 }}"#, "bytes");
    assert_eq!(render(r#"{{ len (printf "%.99999U%.99999x%.99999e" 5 1.5 1.5) }}"#).unwrap(), "300013");
    check_limit(r#"{{ randAlphaNum 1000000000 }}"#, "bytes");
    check_limit(r#"{{ $l := list }}{{ range 100000 }}{{ $l = append $l (repeat 100000 "a") }}{{ end }}"#, "steps");
    let bomb =
        "a: &a [x,x,x,x,x,x,x,x,x,x]\nb: &b [*a,*a,*a,*a,*a,*a,*a,*a,*a,*a]\nc: &c [*b,*b,*b,*b,*b,*b,*b,*b,*b,*b]";
    check_limit(&format!("{{{{ range 10000 }}}}{{{{ $x := fromYaml `{bomb}` }}}}{{{{ end }}}}"), "steps");
    // One value referenced many times is small in memory but huge when traversed.
    let shared = r#"{{ $x := list "a" }}{{ range 60 }}{{ $x = list $x $x }}{{ end }}"#;
    check_limit(&format!("{shared}{{{{ $x }}}}"), "bytes");
    check_limit(&format!("{shared}{{{{ toJson $x }}}}"), "bytes");
    check_limit(&format!("{shared}{{{{ toYaml $x }}}}"), "steps");
    check_limit(&format!("{shared}{{{{ $y := deepCopy $x }}}}"), "steps");
    check_limit(&format!("{shared}{{{{ deepEqual $x (list (index $x 0) (index $x 1)) }}}}"), "steps");
}

#[test]
fn deep_nesting_hits_a_limit() {
    check_limit(&"{{ if true }}".repeat(100_000), "levels of nested actions");
    check_limit(&format!("{{{{ {} }}}}", "(".repeat(100_000)), "levels of nested actions");
    check_limit(r#"{{ $x := list }}{{ range 100000 }}{{ $x = list $x }}{{ end }}"#, "levels of nested values");
    check_limit(r#"{{ $x := dict }}{{ range 100000 }}{{ $x = dict "a" $x }}{{ end }}"#, "levels of nested values");
    // A map that contains itself, and long chains of maps that are linked after creation.
    check_limit(r#"{{ $_ := set .map "self" .map }}{{ .map }}"#, "levels of nested values");
    let joined = r#"{{ $x := dict }}{{ range 20000 }}{{ $y := dict }}{{ $_ := set $y "a" $x }}{{ $x = $y }}{{ end }}{{ "done" }}"#;
    check_limit(joined, "levels of nested values");
    let chained = r#"{{ $top := dict }}{{ $end := $top }}{{ range 20000 }}{{ $next := dict }}{{ $_ := set $end "a" $next }}{{ $end = $next }}{{ end }}done"#;
    assert_eq!(render(chained).unwrap(), "done");
    check_limit(&chained.replace("done", "{{ toJson $top }}"), "levels of nested values");
    // Nesting within the limits must also fit the stack.
    let nested = format!("{}{}", "{{ if (not (not true)) }}".repeat(48), "{{ end }}".repeat(48));
    assert_eq!(render(&nested).unwrap(), "");
    let recursive =
        r#"{{ define "x" }}{{ if . }}{{ if (index . 0) }}{{ template "x" (rest .) }}{{ end }}{{ end }}{{ end }}"#;
    assert_eq!(render(&format!(r#"{recursive}{{{{ template "x" (untilStep 1 100 1) }}}}"#)).unwrap(), "");
}

/// Returns a strategy for fragments of template syntax.
fn piece() -> impl Strategy<Value = String> {
    let pieces = vec![
        "{{",
        "}}",
        "{{-",
        "-}}",
        " ",
        "\n",
        "(",
        ")",
        "|",
        ".",
        ".a",
        ".list",
        ".map.k",
        "$",
        "$x",
        ":=",
        "=",
        ",",
        "if",
        "else",
        "end",
        "range",
        "with",
        "define",
        "template",
        "block",
        "break",
        "continue",
        "nil",
        "true",
        "\"",
        "\"t\"",
        "`",
        "'a'",
        "/*",
        "*/",
        "0",
        "-1",
        "1.5",
        "1e999",
        "0x",
        "printf",
        "\"%*[2]d%v\"",
        "index",
        "slice",
        "len",
        "eq",
        "and",
        "set",
        "dict",
        "list",
        "toYaml",
        "fromYaml",
        "substr",
        "regexReplaceAll",
        "date",
        "semverCompare",
        "urlParse",
        "é",
        "\u{0}",
    ];
    prop_oneof![20 => prop::sample::select(pieces).prop_map(str::to_owned), 1 => "\\PC{0,4}"]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2_000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn no_text_makes_the_engine_panic(pieces in prop::collection::vec(piece(), 0..40)) {
        let _ = render(&pieces.concat());
    }

    #[test]
    fn no_call_makes_a_function_panic(
        function in prop::sample::select(windlass_template::sprig::functions().names().map(str::to_owned).collect::<Vec<_>>()),
        arguments in prop::collection::vec(argument(), 0..5),
    ) {
        let _ = render(&format!("{{{{ {function} {} }}}}", arguments.join(" ")));
    }
}

fn argument() -> impl Strategy<Value = String> {
    let values = vec![
        ".a",
        ".list",
        ".map",
        ".missing",
        "nil",
        "true",
        "0",
        "1",
        "-1",
        "9223372036854775807",
        "-9223372036854775808",
        "1.5",
        "1e308",
        "-0.0",
        "\"\"",
        "\"é\"",
        "\"a-b.c/d\"",
        "\"%s%d%[9]*.*x\"",
        "\"(a*)*[b-\"",
        "\"2006-01-02\"",
        "\"1.2.3 - 2\"",
        "(list)",
        "(list nil 1 \"a\")",
        "(dict \"a\" nil)",
        "(until 5)",
        "(b64dec \"/w==\")",
        "(toDate \"2006\" \"2024\")",
        "(semver \"1.2.3\")",
        "\"Europe/Berlin\"",
        "\"http://[::1]:x/%zz\"",
        "3",
    ];
    prop::sample::select(values).prop_map(str::to_owned)
}
