//! Properties of sync rules for generated policies. What a policy permits is read from it here as an agent reads it.

use serde_json::json;
use windlass_test_support::Random;

use super::*;

const CASES: u64 = 2_000;
const OPTIONS: [&str; 12] = [
    "Prune=false",
    "Prune=confirm",
    "Prune=true",
    "Prune=False",
    " Delete = false",
    "Replace=true",
    "Replace=false",
    "CreateNamespace=true",
    "CreateNamespace=false",
    "Validate=false",
    "ServerSideApply=true",
    "ServerSideApply=false",
];
const POINTERS: [&str; 3] = ["/spec/replicas", "/data", "/metadata/labels"];

fn policy(random: &mut Random) -> AssignmentPolicy {
    let automated =
        Automated { prune: random.chance(50), self_heal: random.chance(50), allow_empty: random.chance(50) };
    let entry = |random: &mut Random| {
        let pointers: Vec<&str> = POINTERS.into_iter().filter(|_| random.chance(50)).collect();
        Json(json!({"kind": random.pick(&["Deployment", "ConfigMap"]), "jsonPointers": pointers}))
    };
    AssignmentPolicy {
        automated: random.chance(70).then_some(automated),
        sync_options: (0..random.below(4)).map(|_| (*random.pick(&OPTIONS)).to_owned()).collect(),
        ignore_differences: (0..random.below(3)).map(|_| entry(random)).collect(),
        ..AssignmentPolicy::default()
    }
}

fn rules(random: &mut Random) -> SyncRules {
    SyncRules::of(&policy(random), random.pick::<&str>(&["", "db", "db, crds", "tier in (a, b); db"]))
}

/// Returns, for each of a fixed list of actions, whether an agent with this policy may perform it.
fn permissions(policy: &AssignmentPolicy) -> Vec<bool> {
    let option = |name: &str| {
        let mut pairs = policy.sync_options.iter().filter_map(|entry| entry.split_once('='));
        pairs.rfind(|(own, _)| own.trim() == name).map_or("", |(_, value)| value.trim())
    };
    let is_ignored = |kind: &str, pointer: &str| {
        let mut entries = policy.ignore_differences.iter().filter(|entry| entry["kind"] == kind);
        entries.any(|entry| entry["jsonPointers"].as_array().is_some_and(|all| all.contains(&json!(pointer))))
    };
    let Automated { prune, self_heal, allow_empty } = policy.automated.unwrap_or_default();
    let mut all = vec![policy.automated.is_some(), prune, self_heal, allow_empty];
    all.extend([option("Prune") != "false", !matches!(option("Prune"), "false" | "confirm")]);
    all.extend([option("Delete") != "false", option("Replace") == "true", option("Validate") == "false"]);
    all.push(policy.sync_options.iter().any(|entry| entry == "CreateNamespace=true"));
    for kind in ["Deployment", "ConfigMap"] {
        all.extend(POINTERS.map(|pointer| !is_ignored(kind, pointer)));
    }
    all
}

#[test]
fn an_agent_may_do_exactly_what_both_the_release_and_the_spec_permit() {
    for seed in 0..CASES {
        let random = &mut Random::new(seed);
        let (released, current) = (policy(random), policy(random));
        let (rules, mut effective) = (SyncRules::of(&released, ""), current.clone());
        rules.restrict(&mut effective);
        let both = permissions(&released).into_iter().zip(permissions(&current)).map(|(one, other)| one && other);
        assert_eq!(permissions(&effective), both.collect::<Vec<_>>(), "seed {seed}");
        let mut again = effective.clone();
        rules.restrict(&mut again);
        assert_eq!(again, effective, "seed {seed}");
        // An upgrade adopts an assignment's own rules, and must leave the assignment as it is.
        let mut own = released.clone();
        rules.restrict(&mut own);
        assert_eq!(own, released, "seed {seed}");
    }
}

#[test]
fn an_edit_applies_at_once_exactly_if_it_relaxes_nothing() {
    let mut restrictive = 0;
    for seed in 0..CASES {
        let random = &mut Random::new(seed);
        let (released, current) = (rules(random), rules(random));
        let effective = released.restricted_by(&current);
        assert_eq!(effective.restricted_by(&current), effective, "seed {seed}");
        assert_eq!(effective.relaxations(&released), [], "seed {seed}");
        assert_eq!(current.relaxations(&released).is_empty(), effective == current, "seed {seed}");
        restrictive += usize::from(effective == current);
    }
    assert!(restrictive > 10, "only {restrictive} generated edits are restrictive");
}

#[test]
fn a_selector_is_one_dependency_and_each_name_is_another() {
    let rules = SyncRules::of(&AssignmentPolicy::default(), "db, infra/crds;\n tier in (a, b), team!=web");
    assert_eq!(Vec::from_iter(rules.depends_on), ["db", "infra/crds", "tier in (a, b), team!=web"]);
}
