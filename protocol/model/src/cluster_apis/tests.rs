//! Tests of merging API reports, and of their stored form.

use super::*;

const FACTS_BYTES: usize = 16 * 1024;

fn report(served: Value) -> ApiReport {
    ApiReport { served: serde_json::from_value(served).unwrap(), is_partial: false }
}

fn large_report(groups: usize) -> ApiReport {
    let kinds: BTreeSet<String> = (0..20).map(|kind| format!("ManagedCloudResource{kind}")).collect();
    let mut large = report(json!({"v1": ["Pod"], "policy/v1": ["PodDisruptionBudget"]}));
    large.served.extend((0..groups).map(|group| (format!("a{group}.cloud.example.com/v1"), kinds.clone())));
    large
}

/// Returns the APIs as the next reader of the facts finds them.
fn stored(known: &KnownApis) -> KnownApis {
    let mut facts = json!({"platform": "x".repeat(6_000)});
    let blob = known.write_to(&mut facts, FACTS_BYTES);
    assert!(facts.to_string().len() <= FACTS_BYTES);
    assert_eq!(KnownApis::blob_in(&facts), blob.as_deref().map(Digest::of));
    blob.map_or_else(|| KnownApis::listed_in(&facts), |blob| serde_json::from_slice(&blob).unwrap())
}

fn after(known: &KnownApis, report: ApiReport) -> KnownApis {
    let mut known = known.clone();
    known.merge_report(report, false);
    stored(&known)
}

#[test]
fn a_kind_is_forgotten_only_if_a_report_shows_that_it_is_gone() {
    let known = after(&KnownApis::default(), report(json!({"v1": ["Pod"], "a.io/v1": ["A"]})));
    let all = ["a.io/v1", "a.io/v1/A", "v1", "v1/Pod"];
    assert_eq!(after(&known, report(json!({"v1": ["Pod"], "a.io/v1": [], "never.io/v1": []}))).names(), all);
    assert_eq!(after(&known, ApiReport { is_partial: true, ..report(json!({"v1": ["Pod"]})) }).names(), all);
    for facts in [json!({}), json!({"apiVersions": {"v1": [], "a.io/v1": []}})] {
        let mut known = known.clone();
        known.merge_older_facts(&facts);
        assert_eq!(known.names(), all, "{facts}");
    }
    assert_eq!(after(&known, report(json!({"v1": ["Pod"]}))).names(), ["v1", "v1/Pod"]);
}

fn unrevealed(known: &KnownApis) -> Vec<String> {
    known.names().into_iter().filter(|name| !known.revealed.contains(name)).collect()
}

#[test]
fn every_kind_is_kept_and_the_facts_list_the_built_in_ones() {
    for groups in [18, 40, 1_000] {
        let known = after(&KnownApis::default(), large_report(groups));
        assert_eq!(unrevealed(&known).len(), 4 + groups * 21);
        let mut facts = json!({});
        known.write_to(&mut facts, FACTS_BYTES);
        assert_eq!(facts["apiVersions"]["policy/v1"], json!(["PodDisruptionBudget"]));
    }
    let cut = large_report(3_000).within_limit();
    assert!(cut.is_partial && cut.is_within_limit() && cut.served.contains_key("v1"));
}

#[test]
fn only_the_first_complete_report_after_an_upgrade_reveals_kinds() {
    let older = KnownApis::listed_in(&json!({"apiVersions": {"v1": []}}));
    let starting = after(&older, ApiReport { is_partial: true, ..report(json!({"v1": ["Pod"]})) });
    let upgraded = after(&starting, report(json!({"v1": ["Pod"], "a.io/v1": ["A"]})));
    assert_eq!(unrevealed(&upgraded), ["v1"]);
    let replaced = after(&upgraded, report(json!({"v1": ["Pod"], "b.io/v1": ["B"]})));
    assert_eq!(unrevealed(&replaced), ["b.io/v1", "b.io/v1/B", "v1"]);
    let reinstalled = after(&replaced, report(json!({"v1": ["Pod"], "a.io/v1": ["A"]})));
    assert_eq!(unrevealed(&reinstalled), ["a.io/v1", "a.io/v1/A", "v1"]);

    // The facts of an older agent were ignored if its versions alone exceeded their limit.
    let mut ignored = KnownApis::default();
    ignored.merge_report(large_report(500), true);
    assert!(unrevealed(&ignored).is_empty());
}
