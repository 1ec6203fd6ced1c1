//! Tests of the rule syntax on small objects, and of every built-in rule on example objects.

use std::{collections::BTreeSet, iter, ptr};

use serde_json::json;

use super::*;

/// Returns the table with the syntax errors of its headings and rules, in the order of the text.
fn read(files: &[&'static str]) -> (Table, Vec<RuleSyntaxError>) {
    let (table, mut mistakes) = Table::read(files);
    mistakes.extend(table.rules.iter().flat_map(|rule| rule.parsed().1.clone()));
    mistakes.sort_by_key(|mistake| mistake.line.as_ptr());
    (table, mistakes)
}

#[test]
fn every_line_of_the_files_is_read() {
    assert_eq!(read(&FILES).1, []);
    assert!(TABLE.0.rules.len() > 100);
}

#[test]
fn every_example_has_its_expected_state() {
    let mut wrong = Vec::new();
    for (object, expected) in cases::all() {
        let found = crate::health::assess(&object, &crate::NoExtension).map(|(health, _)| health);
        if found.as_ref().map(|health| health.status.as_str()) != Some(expected) {
            wrong.push(format!("{object}: {found:?}, expected {expected}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn every_rule_tells_two_states_apart() {
    let table = &TABLE.0;
    let mut tried = vec![BTreeSet::new(); table.rules.len()];
    for (object, expected) in cases::all() {
        let found = table.find(manifest::group_version(&object).0, manifest::kind(&object));
        if let Some(rule) = found.and_then(|found| table.rules.iter().position(|other| ptr::eq(other, found))) {
            tried[rule].insert(expected);
        }
    }
    let lines = FILES.iter().flat_map(|file| file.lines()).filter(|line| !line.is_empty() && !line.starts_with('#'));
    let lines: Vec<&str> = iter::once("  ").chain(lines).collect();
    let names =
        lines.windows(2).filter(|pair| pair[0].starts_with(' ') && !pair[1].starts_with(' ')).map(|pair| pair[1]);
    for ((name, rule), states) in names.zip(&table.rules).zip(tried) {
        // A rule with only one line may always return the same status.
        assert!(
            states.len() >= rule.parsed().0.len().min(2),
            "{name}: the examples must cover two statuses, but cover {states:?}"
        );
    }
}

/// Asserts that a rule consisting of `lines` returns this status and message for the object.
#[track_caller]
fn check(lines: &'static str, object: &Value, status: HealthStatus, message: &str) {
    let text = format!("example.com Kiln\n{lines}");
    let (table, mistakes) = read(&[text.leak()]);
    assert_eq!(mistakes, []);
    let found = table.find("example.com", "Kiln").map(|rule| rule.assess(object));
    assert_eq!(found, Some(Health::new(status, message)));
}

#[test]
fn conditions_are_matched_by_type_status_and_reason() {
    let kiln = |kind: &str, status: &str, reason: &str| json!({"status": {"conditions": [{"type": kind, "status": status, "reason": reason}]}});
    let lines = "  Hot(Cooling|Vent*)=False -> Suspended\n  Hot|Warm=True -> Healthy\n  Hot!=True -> Degraded\n  Cracked -> Unknown";
    check(lines, &kiln("Warm", "True", ""), HealthStatus::Healthy, "Warm: True");
    check(lines, &kiln("Hot", "False", "Cooling"), HealthStatus::Suspended, "Cooling");
    check(lines, &kiln("Hot", "False", "VentOpen"), HealthStatus::Suspended, "VentOpen");
    check(lines, &kiln("Hot", "Unknown", "NoFuel"), HealthStatus::Degraded, "NoFuel");
    check(lines, &kiln("Cracked", "False", ""), HealthStatus::Unknown, "Cracked: False");
    check(
        lines,
        &kiln("Lit", "True", ""),
        HealthStatus::Progressing,
        "Waiting for the resource's controller to report a status",
    );
    check("  *(!NoFuel)=False -> Degraded\n  -> Healthy", &kiln("Hot", "False", "NoFuel"), HealthStatus::Healthy, "");
}

#[test]
fn the_first_line_wins_whatever_the_order_of_the_conditions() {
    let object = json!({"status": {"conditions": [
        {"type": "Ready", "status": "True", "message": "fired"},
        {"type": "Leaking", "status": "True", "message": "gas leaks"}]}});
    check("  Leaking=True -> Degraded\n  Ready=True -> Healthy", &object, HealthStatus::Degraded, "gas leaks");
    check("  Ready=True !Leaking=True -> Healthy\n  -> Unknown", &object, HealthStatus::Unknown, "");
}

#[test]
fn conditions_of_list_elements_are_matched() {
    let object = json!({"status": {"shelves": [
        {"name": "top", "conditions": [{"type": "Loaded", "status": "True"}]},
        {"name": "low", "conditions": [{"type": "Bent", "status": "True", "message": "the shelf is bent"}]}]}});
    check("  .status.shelves[]:Bent=True -> Degraded", &object, HealthStatus::Degraded, "the shelf is bent");
    check("  .status.shelves[]:!Loaded -> Degraded {name} is empty", &object, HealthStatus::Degraded, "low is empty");
    check("  .status.shelves[]:Lost -> Degraded\n  -> Healthy", &object, HealthStatus::Healthy, "");
}

#[test]
fn fields_are_compared_with_literals_and_with_each_other() {
    let object = json!({"metadata": {"labels": {"example.com/glaze": "celadon"}}, "spec": {"pots": 12, "paused": false},
        "status": {"phase": "Firing pots", "fired": 9, "cones": [{"at": 6, "max": 6}, {"at": 9, "max": 6}]}});
    check("  .status.phase=Cold|Firing* -> Progressing", &object, HealthStatus::Progressing, "phase: Firing pots");
    check("  .status.phase=\"Firing pots\" -> Healthy yes", &object, HealthStatus::Healthy, "yes");
    check("  .status.phase!=Cold -> Healthy", &object, HealthStatus::Healthy, "phase: Firing pots");
    check(
        "  .metadata.labels[example.com/glaze]=celadon -> Healthy",
        &object,
        HealthStatus::Healthy,
        "example.com/glaze: celadon",
    );
    check(
        "  .status.fired<{.spec.pots} -> Progressing {.status.fired} of {.spec.pots}",
        &object,
        HealthStatus::Progressing,
        "9 of 12",
    );
    check("  .status.cones[].at>{max} -> Degraded cone {at}", &object, HealthStatus::Degraded, "cone 9");
    check("  .status.cones[-1].at=6 -> Degraded\n  -> Healthy", &object, HealthStatus::Healthy, "");
    check("  #.status.cones[]=2 -> Healthy", &object, HealthStatus::Healthy, "cones: 2");
    check("  .status.broken={.status.lost} -> Healthy none", &object, HealthStatus::Healthy, "none");
    check(
        "  .status.broken -> Degraded\n  !.spec.paused -> Degraded\n  -> Healthy",
        &object,
        HealthStatus::Healthy,
        "",
    );
}

#[test]
fn outdated_generations_are_detected() {
    let object = |observed: Value| {
        json!({"metadata": {"generation": 3}, "status": {"observedGeneration": observed,
            "conditions": [{"type": "Ready", "status": "True", "observedGeneration": 2}]}})
    };
    let behind = "The resource's controller has not observed the newest change yet";
    check(
        "  stale -> Progressing\n  Ready=True -> Healthy ready",
        &object(json!(2)),
        HealthStatus::Progressing,
        behind,
    );
    check("  stale -> Progressing\n  Ready=True -> Healthy ready", &object(json!("3")), HealthStatus::Healthy, "ready");
    check(
        "  stale -> Progressing\n  Ready=True -> Healthy ready",
        &object(Value::Null),
        HealthStatus::Healthy,
        "ready",
    );
    check("  unseen -> Progressing\n  Ready=True -> Healthy", &object(Value::Null), HealthStatus::Progressing, behind);
    check("  stale -> Progressing\n  -> Healthy", &object(json!(4)), HealthStatus::Progressing, behind);
    check("  Ready outdated -> Progressing\n  -> Healthy", &object(json!(3)), HealthStatus::Progressing, behind);
}

#[test]
fn each_lets_the_first_matching_condition_decide() {
    let kiln =
        |kinds: [&str; 2]| json!({"status": {"conditions": kinds.map(|kind| json!({"type": kind, "status": "True"}))}});
    let lines = "  each condition\n    Leaking=True -> Degraded\n    Ready=True -> Healthy\n  -> Unknown";
    check(lines, &kiln(["Ready", "Leaking"]), HealthStatus::Healthy, "Ready: True");
    check(lines, &kiln(["Leaking", "Ready"]), HealthStatus::Degraded, "Leaking: True");
    check(lines, &kiln(["Lit", "Warm"]), HealthStatus::Unknown, "");
}

#[test]
fn each_applies_all_tests_to_the_same_element() {
    let object = json!({"status": {"shelves": [
        {"name": "top", "full": true, "conditions": [{"type": "Level", "status": "True"}]},
        {"name": "low", "full": false, "conditions": [{"type": "Level", "status": "False"}]}]}});
    let lines = "  each .status.shelves[]\n    @.full=true Level=False -> Degraded\n  -> Healthy";
    check(lines, &object, HealthStatus::Healthy, "");
    let lines = "  each .status.shelves[]\n    @.full=false Level=False -> Suspended {name} is tilted";
    check(lines, &object, HealthStatus::Suspended, "low is tilted");
}

#[test]
fn a_missing_field_differs_from_an_empty_one() {
    let object = json!({"spec": {"pots": 0}, "status": {"cones": [], "note": null}});
    let lines = "  .status.cones -> Degraded\n  .status.note? -> Degraded\n  .status.cones? -> Healthy";
    check(lines, &object, HealthStatus::Healthy, "");
    let lines = "  .status.fired=={.spec.pots} -> Degraded\n  .status.fired={.spec.pots} -> Healthy";
    check(lines, &object, HealthStatus::Healthy, "");
}

#[test]
fn field_paths_support_fallbacks_sums_and_filters() {
    let object = json!({"status": {"old": "", "new": "b", "hot": 2, "cold": 3, "done": "2/2", "left": "1/2",
        "pots": {"a": "Fired", "b": "Wet", "c": "Fired"}, "queue": ["first", "last"]}});
    let lines =
        "  -> Healthy {.status.old|.status.new} {.status.hot+.status.cold} {#.status.pots[=Fired]} {.status.queue[0]}";
    check(lines, &object, HealthStatus::Healthy, "b 5 2 first");
    check("  .status.left=n/n -> Degraded\n  .status.done=n/n -> Healthy", &object, HealthStatus::Healthy, "done: 2/2");
}

#[test]
fn an_exact_name_comes_before_a_pattern() {
    let text = "*.example.com *\n  -> Unknown\nclay.example.com Kiln\nclay.example.com Wheel\n  -> Healthy\ncore Pot\n  -> Missing";
    let (table, mistakes) = read(&[text]);
    assert_eq!(mistakes, []);
    let status = |group: &str, kind: &str| table.find(group, kind).map(|rule| rule.assess(&json!({})).status);
    assert_eq!(status("clay.example.com", "Kiln"), Some(HealthStatus::Healthy));
    assert_eq!(status("clay.example.com", "Wheel"), Some(HealthStatus::Healthy));
    assert_eq!(status("clay.example.com", "Glaze"), Some(HealthStatus::Unknown));
    assert_eq!(status("", "Pot"), Some(HealthStatus::Missing));
    assert_eq!(status("other.org", "Kiln"), None);
}

#[test]
fn invalid_lines_are_reported_and_skipped() {
    let text = "  -> Healthy\nexample.com\nexample.com Kiln\n  Ready\n  Ready -> Fine\n  Ready(Hot=True -> Healthy\n  .a[ -> Healthy\n  .a={b -> Healthy\n  -> Healthy\n    -> Unknown\n  each pot\nexample.com Kiln\n  -> Missing";
    let (table, mistakes) = read(&[text]);
    let lines: Vec<&str> = mistakes.iter().map(|mistake| mistake.line.trim()).collect();
    let expected = [
        "-> Healthy",
        "example.com",
        "Ready",
        "Ready -> Fine",
        "Ready(Hot=True -> Healthy",
        ".a[ -> Healthy",
        ".a={b -> Healthy",
        "-> Unknown",
        "each pot",
        "example.com Kiln",
    ];
    assert_eq!(lines, expected);
    assert!(table.find("example.com", "Kiln").is_some());
}
