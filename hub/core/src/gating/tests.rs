//! Tests of RolloutPolicy parsing, validation and step assignment.

use serde_json::{Value, json};

use super::*;

type Labels = BTreeMap<String, String>;

fn labels(region: &str, ring: &str) -> Labels {
    let pairs = [("region", region), ("ring", ring)].into_iter().filter(|(_, value)| !value.is_empty());
    pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}

fn changes<'a>(cluster: &'a Labels, application: &'a Labels, is_healthy: bool) -> StepCandidate<'a> {
    StepCandidate { cluster, application, is_healthy, role: MemberRole::Changes }
}

/// Returns the name and the members of each step for a fleet.
fn steps(spec: &Value, fleet: &[(Labels, bool)]) -> Vec<(String, Vec<usize>)> {
    let nothing = Labels::new();
    let members = fleet.iter().map(|(cluster, is_healthy)| changes(cluster, &nothing, *is_healthy));
    let cohorts = Policy::read(spec).unwrap().cohorts(&members.collect::<Vec<_>>(), |_| true);
    cohorts.into_iter().map(|(rules, taken)| (rules.name, taken)).collect()
}

#[test]
fn a_canary_then_a_tenth_then_all() {
    let spec = json!({"steps": [{"name": "canary", "take": 1}, {"name": "tenth", "take": "10%"}, {"name": "fleet"}]});
    let fleet: Vec<_> = (0..20).map(|index| (labels("eu", ""), index != 0)).collect();
    let steps = steps(&spec, &fleet);
    assert_eq!(steps[0], ("canary".to_owned(), vec![1]), "a healthy member is preferred");
    assert_eq!(steps[1], ("tenth".to_owned(), vec![2, 3]));
    assert_eq!((steps[2].0.as_str(), steps[2].1.len(), steps.len()), ("fleet", 17, 3));
}

#[test]
fn regions_follow_their_order_and_cover_every_member() {
    let spec = json!({"soak": "1h", "steps": [
        {"name": "dev", "clusters": {"matchLabels": {"ring": "dev"}}},
        {"name": "region", "clusters": {"matchLabels": {"ring": "prod"}}, "groupBy": "region", "order": ["us", "eu"]},
    ]});
    let fleet = [("eu", "prod"), ("ap", "prod"), ("us", "prod"), ("", "prod"), ("eu", "dev"), ("eu", "")];
    let fleet = fleet.map(|(region, ring)| (labels(region, ring), true));
    let expected = [("dev", 4), ("region-us", 2), ("region-eu", 0), ("region-ap", 1), ("region", 3), ("rest", 5)];
    assert_eq!(steps(&spec, &fleet), expected.map(|(name, member)| (name.to_owned(), vec![member])));
}

#[test]
fn steps_inherit_the_top_level_defaults() {
    let spec = json!({"approval": true, "deadline": "5m", "maxUpdate": "50%", "steps": [
        {"name": "a", "take": 4, "approval": false, "soak": "90s", "onFailure": "pause"}, {"name": "b"},
    ]});
    let fleet: Vec<_> = (0..8).map(|_| (labels("", ""), true)).collect();
    let nothing = Labels::new();
    let members: Vec<_> = fleet.iter().map(|(cluster, is_healthy)| changes(cluster, &nothing, *is_healthy)).collect();
    let rules: Vec<_> =
        Policy::read(&spec).unwrap().cohorts(&members, |_| true).into_iter().map(|(rules, _)| rules).collect();
    assert_eq!((rules[0].approval, rules[0].soak, rules[0].failure), (false, Millis(90_000), FailureAction::Pause));
    assert_eq!((rules[1].approval, rules[1].soak, rules[1].failure), (true, Millis(0), FailureAction::Rollback));
    assert!(rules.iter().all(|rules| rules.deadline == Millis(300_000) && rules.max_update == Some(2)));
}

#[test]
fn invalid_settings_are_rejected_with_their_field() {
    let cases = [
        (json!({"steps": [{"soack": "1h"}]}), "spec.steps[0].soack: Invalid value: a RolloutPolicy has no such field"),
        (
            json!({"steps": [{}, {"window": {"schedule": "0 9 * * *"}}]}),
            "spec.steps[1].window.duration: Invalid value: \"\": must be a duration such as 8h",
        ),
        (json!({"window": {"duration": "8h"}}), "spec.window.schedule: Required value: when it opens"),
        (
            json!({"window": {"schedule": "0 9 * * *", "timezone": "UTC"}}),
            "spec.window.timezone: Invalid value: a RolloutPolicy has no such field",
        ),
        (json!({"steps": [{"checks": [{"name": "a"}]}]}), "spec.steps[0].checks[0].query: Required value"),
        (
            json!({"checks": [{"name": "a", "query": "b", "max": 1, "maximum": 2}]}),
            "spec.checks[0].maximum: Invalid value: a RolloutPolicy has no such field",
        ),
        (json!({"steps": [{"soak": "an hour"}]}), "spec.steps[0].soak: Invalid value: \"an hour\": must be a duration"),
        (json!({"deadline": "0s"}), "spec.deadline: Invalid value: must be longer than 0s"),
        (json!({"steps": [{"take": "many"}]}), "spec.steps[0].take: Invalid value: many: must be a number or a share"),
        (json!({"take": 1}), "spec.take: Invalid value: belongs to one of spec.steps"),
        (json!({"steps": [{"order": ["eu"]}]}), "spec.steps[0].order: Invalid value: needs groupBy"),
        (json!({"steps": {}}), "spec.steps: Invalid value: must be a list"),
        (json!({"onFailure": "explode"}), "spec.onFailure: unknown variant"),
    ];
    for (spec, expected) in cases {
        let error = Policy::read(&spec).unwrap_err().to_string();
        assert!(error.starts_with(expected), "{error}");
    }
}

#[test]
fn a_misspelt_field_gets_a_suggestion_that_is_never_stored() {
    for (spec, field) in [
        (json!({"steps": [{"soack": "1h"}]}), "soak"),
        (json!({"stepz": []}), "steps"),
        (json!({"window": {"schedule": "0 9 * * *", "duration": "8h", "timezone": "UTC"}}), "timeZone"),
    ] {
        let problems = Policy::problems(&spec);
        assert!(problems[0].message.ends_with(&format!("(did you mean \"{field}\"?)")), "{problems:?}");
        assert!(!Policy::read(&spec).unwrap_err().message.contains("did you mean"));
    }
}

#[test]
fn a_step_that_matches_no_cluster_blocks_later_steps() {
    let spec =
        json!({"steps": [{"name": "canary", "clusters": {"matchLabels": {"ring": "canarry"}}}, {"name": "fleet"}]});
    let (prod, nothing) = (labels("eu", "prod"), Labels::new());
    let members = [changes(&prod, &nothing, true)];
    let policy = Policy::read(&spec).unwrap();
    let steps =
        |exists: bool| policy.cohorts(&members, |_| exists).into_iter().map(|(rules, taken)| (rules.blocked_by, taken));
    let held = "no cluster has the labels that it selects".to_owned();
    assert_eq!(steps(false).collect::<Vec<_>>(), [(held, vec![]), (String::new(), vec![0])]);
    assert_eq!(
        steps(true).collect::<Vec<_>>(),
        [(String::new(), vec![0])],
        "the ApplicationSet has no member in that step"
    );
}

#[test]
fn a_typo_in_group_by_or_order_blocks_the_rollout() {
    let (eu, us, nothing) = (labels("eu", "prod"), labels("us", "prod"), Labels::new());
    let members = [changes(&eu, &nothing, true), changes(&us, &nothing, true)];
    let exists =
        |selector: &LabelSelector| [&eu, &us].iter().any(|it| selector.matches(|key| it.get(key).map(String::as_str)));
    for (key, order, held) in [
        ("regoin", json!([]), "no cluster has the label regoin of its groupBy"),
        ("region", json!(["uss", "eu"]), "its order names region=uss, which no cluster has, and not us"),
        ("region", json!(["us", "ap", "eu"]), ""),
        ("region", json!(["us"]), ""),
    ] {
        let policy = Policy::read(&json!({"steps": [{"groupBy": key, "order": order}]})).unwrap();
        assert_eq!(policy.cohorts(&members, exists)[0].0.blocked_by, held);
    }
}

/// Returns the paths of the fields that validation reports for a policy.
fn fields(spec: &Value) -> Vec<String> {
    Policy::problems(spec).into_iter().map(|problem| problem.path).collect()
}

#[test]
fn every_error_is_reported_once() {
    let check = |spec: Value, expected: &[&str]| {
        let problems = fields(&spec);
        assert_eq!(problems, expected, "{spec}");
        assert_eq!(Policy::read(&spec).err().map(|first| first.path).as_ref(), problems.first());
    };
    let three = json!({"steps": [{"take": "many"}, {"soak": "an hour", "name": "b"}, {"window": {"duration": "8h"}}]});
    check(three, &["spec.steps[0].take", "spec.steps[1].soak", "spec.steps[2].window.schedule"]);
    // An invalid default is reported once, not once per step.
    check(json!({"soak": "long", "maxUpdate": "all", "steps": [{}, {}]}), &["spec.soak", "spec.maxUpdate"]);
    // Several kinds of error in one step.
    let step = json!({"soack": "1h", "onFailure": "explode", "maxFailures": -1, "deadline": "soon", "clusters": {}});
    let all =
        ["maxFailures", "onFailure", "soack", "clusters", "deadline"].map(|field| format!("spec.steps[0].{field}"));
    check(json!({"steps": [step]}), &all.each_ref().map(String::as_str));
    check(json!({"take": 1, "name": "a", "order": ["eu"]}), &["spec.name", "spec.order", "spec.take"]);
    check(json!({"steps": "none", "soak": "long"}), &["spec.steps", "spec.soak"]);
    check(json!({"steps": ["canary", {"soak": "long"}]}), &["spec.steps[0]", "spec.steps[1].soak"]);
    let checks = json!([{"path": "x", "max": "many"}, {"name": "a", "query": "a", "min": 2, "max": 1}]);
    let of_checks = ["[0].max", "[0].name", "[0].endpoint", "[0].path", "[0].path", "[1].min"];
    check(
        json!({"checks": checks}),
        &of_checks.map(|field| format!("spec.checks{field}")).each_ref().map(String::as_str),
    );
    let misspelt = json!({"checks": [{"name": "a", "query": "a", "maximum": 1}, {"name": "b", "query": "b"}]});
    check(misspelt, &["spec.checks[0].maximum", "spec.checks[1].max"]);
    check(json!({"steps": [{"take": 1, "soak": "1h"}]}), &[]);
    check(json!({"steps": vec![json!({"take": "many"}); 101]}), &["spec.steps"]);
}

#[test]
fn misleading_settings_get_a_warning() {
    let check = |spec: Value, expected: &[(Topic, &str)]| {
        let advice = Policy::advice(&spec);
        let found: Vec<_> = advice.iter().map(|advice| (advice.topic, advice.at.path.as_str())).collect();
        assert_eq!(found, expected, "{spec}");
    };
    check(json!({}), &[]);
    check(json!({"steps": [{"name": "canary", "take": 1, "soak": "10m"}, {"name": "tenth", "take": "10%"}]}), &[]);
    // Names.
    let twice = json!({"steps": [{"name": "a", "take": 1}, {"name": "b", "take": 1}, {"name": "a"}]});
    check(twice, &[(Topic::SameName, "spec.steps[2].name")]);
    check(json!({"steps": [{"name": "2", "take": 1}, {}]}), &[(Topic::SameName, "spec.steps[1].name")]);
    check(json!({"steps": [{"name": "rest", "take": 1}]}), &[(Topic::SameName, "spec.steps[0].name")]);
    check(json!({"steps": [{"name": "canary", "take": 1}, {"name": "rest"}]}), &[]);
    // Steps without members.
    let ring = |ring: &str| json!({"matchLabels": {"ring": ring}});
    check(json!({"steps": [{}, {"take": 1}]}), &[(Topic::EmptyStep, "spec.steps[1]")]);
    check(json!({"steps": [{"clusters": ring("a")}, {"clusters": ring("b")}, {}]}), &[]);
    let same = json!({"steps": [{"clusters": ring("a")}, {"clusters": ring("a"), "take": 1}]});
    check(same, &[(Topic::EmptyStep, "spec.steps[1]")]);
    check(json!({"steps": [{"clusters": ring("a"), "take": 1}, {"clusters": ring("a")}]}), &[]);
    check(json!({"steps": [{"take": 0}, {}]}), &[(Topic::EmptyStep, "spec.steps[0]")]);
    // Windows.
    let window = json!({"schedule": "0 9 * * *", "duration": "1h"});
    check(json!({"window": window, "steps": [{"take": 1, "soak": "2h"}, {}]}), &[(Topic::ShortWindow, "spec.window")]);
    let own = json!({"soak": "2h", "steps": [{"window": window}]});
    check(own, &[(Topic::ShortWindow, "spec.steps[0].window")]);
    check(json!({"soak": "1h", "window": window}), &[]);
    // Deadlines.
    let checks = json!([{"name": "a", "query": "a", "max": 1}]);
    check(json!({"deadline": "45s", "checks": checks}), &[(Topic::ShortDeadline, "spec.deadline")]);
    check(json!({"deadline": "46s", "checks": checks}), &[]);
    check(json!({"deadline": "10s"}), &[]);
    check(json!({"deadline": "10s", "checks": checks, "steps": [{"deadline": "1h"}]}), &[]);
    // The last `take`.
    let last =
        |shares: &[&str]| json!({"steps": shares.iter().map(|share| json!({"take": share})).collect::<Vec<_>>()});
    check(last(&["10%", "80%"]), &[(Topic::LastTake, "spec.steps[1].take")]);
    check(last(&["10%", "90%"]), &[(Topic::LastTake, "spec.steps[1].take")]);
    check(last(&["1", "100%"]), &[(Topic::LastTake, "spec.steps[1].take")]);
    check(last(&["10%", "45%"]), &[]);
    check(json!({"steps": [{"take": "many"}, {}, {}]}), &[]);
}

/// Formats each step's name, size and blast radius for both kinds of bad commit.
fn reached(steps: Vec<BlastRadius>) -> Vec<String> {
    let line = |BlastRadius { step, members, never_healthy, healthy_at_first }| {
        format!("{step}: {members}, {never_healthy}, {healthy_at_first}")
    };
    steps.into_iter().map(line).collect()
}

#[test]
fn the_blast_radius_is_counted_for_a_known_fleet() {
    let nothing = Labels::new();
    let clusters: Vec<Labels> = (0..20).map(|index| labels(if index < 5 { "eu" } else { "us" }, "")).collect();
    let members: Vec<_> = clusters.iter().map(|cluster| changes(cluster, &nothing, true)).collect();
    let check = |spec: Value, expected: &[&str]| {
        assert_eq!(reached(Policy::read(&spec).unwrap().reach_among(&members)), expected, "{spec}");
    };
    check(json!({}), &["all: 20, 20, 20"]);
    let careful = |soak: &str| {
        json!({"steps": [
            {"name": "canary", "take": 1, "soak": soak}, {"name": "tenth", "take": "10%", "soak": "1h"},
            {"name": "fleet", "maxUpdate": "20%", "maxFailures": 2},
        ]})
    };
    check(careful("10m"), &["canary: 1, 1, 1", "tenth: 2, 2, 2", "fleet: 17, 5, 17"]);
    check(careful("0"), &["canary: 1, 1, 3", "tenth: 2, 2, 2", "fleet: 17, 5, 17"]);
    let regions = json!({"steps": [{"name": "in", "groupBy": "region", "maxUpdate": 2, "maxFailures": 9}]});
    check(regions, &["in-eu: 5, 5, 20", "in-us: 15, 11, 15"]);
    let checks = json!([{"name": "a", "query": "a", "max": 1}]);
    check(json!({"steps": [{"take": 1, "checks": checks}, {}]}), &["1: 1, 1, 1", "2: 19, 19, 19"]);
    check(json!({"steps": [{"take": 1}, {"approval": true}]}), &["1: 1, 1, 1", "2: 19, 19, 19"]);
    check(json!({"steps": [{"take": 1}, {"maxUpdate": 0}]}), &["1: 1, 1, 1", "2: 19, 0, 0"]);
}

#[test]
fn the_blast_radius_is_a_percentage_for_an_unknown_fleet() {
    let check = |spec: Value, expected: &[&str]| {
        assert_eq!(reached(Policy::read(&spec).unwrap().reach()), expected, "{spec}");
    };
    check(json!({}), &["all: 100 %, 100 %, 100 %"]);
    check(
        json!({"steps": [
            {"name": "canary", "take": 1}, {"name": "tenth", "take": "10%", "maxUpdate": "50%", "soak": "1h"},
            {"name": "fleet", "maxUpdate": "20%", "maxFailures": 2},
        ]}),
        &["canary: 1, 1, 10 % + 1", "tenth: 10 %, 5 %, 10 %", "fleet: 90 %, 18 % + 2, 90 %"],
    );
    let ring = json!({"matchLabels": {"ring": "staging"}});
    check(
        json!({"steps": [{"name": "staging", "clusters": ring, "maxUpdate": "50%"}, {"maxUpdate": 3, "maxFailures": 1}]}),
        &[
            "staging: 100 % of step staging, 50 % of step staging, 100 % of step staging + 100 % of step 2",
            "2: 100 % of step 2, 4, 100 % of step 2",
        ],
    );
    let regions = json!({"soak": "1h", "steps": [{"name": "regions", "groupBy": "region"}]});
    let one = "100 % of one region of step regions";
    check(regions, &[&format!("regions: {one}, {one}, {one}")]);
    check(json!({"steps": [{"take": 1}, {"maxUpdate": 0}]}), &["1: 1, 1, 1", "2: 100 %, 0, 0"]);
}
