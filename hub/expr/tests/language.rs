//! Tests the results, errors and limits of expressions.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use proptest::{prelude::*, test_runner::RngSeed};
use serde_json::{Value, json};
use windlass_expr::{DEPTH_MAX, Environment, Error, ErrorKind, PATTERNS_MAX, Program, SOURCE_BYTES_MAX};
use windlass_template::{
    go::{self, Type},
    notification::{Record, bytes_map, function, string_map},
    sprig::Time,
};

/// 2026-03-02T10:05:00Z.
const NOW_MILLIS: i64 = 1_772_445_900_000;

fn print_with(source: &str, app: &Value) -> Result<String, Error> {
    Program::compile(source)?.print(&Environment::new(NOW_MILLIS).with_json("app", app))
}

fn print(source: &str) -> Result<String, Error> {
    print_with(source, &serde_json::from_str(include_str!("application.json")).unwrap())
}

fn cases() -> impl Iterator<Item = (&'static str, &'static str)> {
    let lines = include_str!("cases.txt").lines().filter(|line| !line.is_empty() && !line.starts_with("//"));
    lines.map(|line| line.split_once(" ==> ").unwrap())
}

#[test]
fn cases_have_the_results_of_expr_lang() {
    let mut failures = Vec::new();
    for (source, expected) in cases() {
        let result = print(source);
        let is_right = match (&result, expected.strip_prefix("! ")) {
            (Ok(printed), None) => printed == expected,
            (Err(error), Some(part)) => error.kind == ErrorKind::Evaluation && error.to_string().contains(part),
            _ => false,
        };
        if !is_right {
            failures.push(format!("{source}\n  expected: {expected}\n  found:    {result:?}"));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn invalid_expressions_are_refused_with_their_position() {
    for (source, kind, expected) in [
        ("", ErrorKind::Syntax, "unexpected end of expression (1:1)"),
        ("'é' == a and\n  b = 1", ErrorKind::Syntax, "unexpected token \"=\": use == to compare (2:5)"),
        ("'é' @", ErrorKind::Syntax, "unrecognized character '@' (1:5)"),
        ("(a", ErrorKind::Syntax, "expected \")\" (1:3)"),
        ("a == 'b", ErrorKind::Syntax, "literal not terminated (1:6)"),
        (r"a matches '\d'", ErrorKind::Syntax, "invalid char escape"),
        ("a matches '('", ErrorKind::Syntax, "missing closing )"),
        ("a ?? 1 == 2", ErrorKind::Syntax, "cannot be mixed"),
        ("len(a, b)", ErrorKind::Syntax, "arguments for len (expected 1, got 2)"),
        ("any(a)", ErrorKind::Syntax, "expected a predicate"),
        ("# > 1", ErrorKind::Syntax, "only in a predicate"),
        ("map(a, #acc)", ErrorKind::Syntax, "#acc is not defined here"),
        ("let a = 1; let a = 2; a", ErrorKind::Syntax, "cannot redeclare a"),
        ("9223372036854775808", ErrorKind::Syntax, "out of range"),
        ("$env.app", ErrorKind::Unsupported, "$env is not supported"),
        ("b'a'", ErrorKind::Unsupported, "byte literals are not supported"),
    ] {
        let error = Program::compile(source).unwrap_err();
        assert!(error.kind == kind && error.to_string().contains(expected), "{source}: {error}");
    }
}

#[test]
fn only_the_boolean_true_is_true() {
    for (source, expected) in [("1 < 2", true), ("'true'", false), ("1", false), ("nil", false), ("[true]", false)] {
        assert_eq!(Program::compile(source).unwrap().is_true(&Environment::new(0)), Ok(expected), "{source}");
    }
}

#[test]
fn the_caller_supplies_the_time_and_functions() {
    let commit = function(&[Type::Text], |arguments| {
        let commit =
            Record::new("Commit").field("Id", arguments.at(0).clone()).field("Date", Time::from_unix_millis(0));
        Ok(commit.method("Fail", &[], |_| Err("no such commit".into())).into())
    });
    let environment = Environment::new(NOW_MILLIS)
        .with_value("repo", go::Value::map([("Get".into(), commit)].into()))
        .with_value("context", string_map([("region", "north")]))
        .with_value("secrets", bytes_map([("token", b"hi".as_slice())]));
    let print = |source| Program::compile(source).unwrap().print(&environment).map_err(|error| error.to_string());
    assert_eq!(print("[now().Minute(), time.Now().Unix()]").unwrap(), "[5 1772445900]");
    assert_eq!(print("let c = repo.Get('a1'); [c.Id, c.Date.Year(), 'Id' in c]").unwrap(), "[a1 1970 true]");
    assert_eq!(print("[context.region, context.absent == '', secrets.token]").unwrap(), "[north true [104 105]]");
    assert_eq!(print("repo.Get('a').Fail()").unwrap_err(), "no such commit (1:15)");
    assert_eq!(print("repo.Get('a').Absent").unwrap_err(), "cannot fetch Absent from Commit (1:15)");
}

#[test]
fn a_program_reports_its_inputs() {
    let program = Program::compile("let repo = app.context; repo + time.Parse(a)").unwrap();
    assert!(program.reads("app") && !program.reads("repo") && !program.reads("context") && !program.reads_clock());
    for source in ["now()", "time.Now()", "time?.Now()", "let t = time; t.Now()"] {
        assert!(Program::compile(source).unwrap().reads_clock(), "{source}");
    }
}

#[test]
fn every_kind_of_growth_reaches_a_limit() {
    let sources = [
        " ".repeat(SOURCE_BYTES_MAX) + "1",
        "(".repeat(5_000),
        "!".repeat(5_000),
        "1 + ".repeat(2_000) + "1",
        "a".to_owned() + &"?.a".repeat(2_000),
        "if a {1} else ".repeat(1_000),
        format!("any(0..{PATTERNS_MAX}, 'a' matches string(#))"),
    ];
    let growing = [
        "0..9223372036854775807",
        "let a = 1..2000; all(a, all(a, # > 0))",
        "reduce(1..100, #acc + #acc, 'a')",
        "reduce(1..100, concat(#acc, #acc), [1])",
        "reduce(1..1000, [#acc], 0)",
        "reduce(1..1000, ({a: #acc}), 0)",
        "reduce(1..60, [#acc, #acc], 0)",
        "let a = reduce(1..60, [#acc, #acc], 0); a == a",
        "flatten(reduce(1..60, [#acc, #acc], []))",
        "repeat('a', 9223372036854775807)",
        "let a = repeat('a', 100000); replace(a, 'a', a)",
        "let a = repeat('a', 100000); strings.ReplaceAll(a, 'a', a)",
        "let a = repeat('a', 100000); join(map(1..1000, a))",
        "let a = repeat('a', 100000); all(1..10000, a not contains 'b')",
        "uniq(1..5000)",
    ];
    for source in sources.iter().map(String::as_str).chain(growing) {
        assert_eq!(print(source).map_err(|error| error.kind), Err(ErrorKind::Limit), "{source:.80}");
    }
}

#[test]
fn the_deepest_expressions_fit_on_the_default_stack() {
    let levels = DEPTH_MAX - 2;
    for (open, close) in
        [("(", ")"), ("[", "]"), ("abs(", ")"), ("sum([1], ", ")"), ("{a: ", "}"), ("strings.ToLower(", ")")]
    {
        let inner = if open.starts_with("strings") { "nil" } else { "1" };
        let source = format!("{}{inner}{}", open.repeat(levels - 1), close.repeat(levels - 1));
        assert!(print(&source).is_ok(), "{open}: {:?}", print(&source));
    }
}

#[test]
fn a_predicate_can_visit_the_resources_of_the_largest_application() {
    let resource = json!({"kind": "Deployment", "health": {"status": "Healthy"}});
    let app = json!({"resources": vec![resource; 10_000]});
    let source = "len(filter(app.resources, .kind in ['Deployment', 'StatefulSet'] and .health?.status != 'Degraded'))";
    assert_eq!(print_with(source, &app).unwrap(), "10000");
}

/// Returns the words and symbols of all cases, which are the pieces of the fuzzed expressions.
fn pieces() -> Vec<&'static str> {
    let pieces = cases().flat_map(|(source, _)| source.split_inclusive(|next: char| !next.is_alphanumeric()));
    pieces.chain(["9223372036854775807", "-", "\\", "\n", "é"]).collect()
}

fn json_value() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        (-9..9).prop_map(Value::from),
        "\\PC{0,4}".prop_map(Value::from)
    ];
    leaf.prop_recursive(3, 16, 4, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
            prop::collection::btree_map("[a-c]", inner, 0..4).prop_map(|entries| entries.into_iter().collect()),
        ]
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2_000, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn no_mutation_of_a_case_panics(
        source in prop::sample::select(cases().map(|(source, _)| source).collect::<Vec<_>>()),
        edits in prop::collection::vec((any::<prop::sample::Index>(), 0..6usize, prop::sample::select(pieces())), 1..4),
    ) {
        let mut source = source.to_owned();
        for (place, removed, piece) in edits {
            let start = source.floor_char_boundary(place.index(source.len() + 1));
            source.replace_range(start..source.floor_char_boundary(start + removed), piece);
        }
        if let Err(error) = print(&source) {
            prop_assert!(error.line <= source.split('\n').count() && error.column <= source.chars().count() + 1);
        }
    }

    #[test]
    fn json_equals_its_literal_and_its_round_trip(app in json_value()) {
        let literal = app.to_string().replace("null", "nil");
        prop_assume!(!app.to_string().contains("\"null"));
        let source = format!("app == {literal} and fromJSON(toJSON(app)) == app and string(app) == string({literal})");
        prop_assert_eq!(print_with(&source, &app), Ok("true".to_owned()));
    }

    #[test]
    fn sorting_agrees_with_the_standard_library(mut numbers in prop::collection::vec(any::<i64>(), 0..20)) {
        let printed = print_with("sort(app)", &json!(numbers));
        numbers.sort_unstable();
        prop_assert_eq!(printed, print_with("app", &json!(numbers)));
    }

    #[test]
    fn joining_reverses_splitting(text in "[ab,é]{0,8}", separator in "[a,]{0,2}", limit in 1..5) {
        let source = format!("join(split(app[0], app[1], {limit}), app[1]) + join(splitAfter(app[0], app[1]))");
        prop_assert_eq!(print_with(&source, &json!([text, separator])), Ok(text.repeat(2)));
    }
}
