//! Tests of the decisions of `cluster add`, for every combination of a small fleet.

use std::collections::BTreeSet;

use clap::Parser as _;

use super::{plan::Inspection, *};

const NAMES: [&str; 2] = ["a", "b"];
const NOW: Millis = Millis::from_secs(1_000);

fn options(reinstall: bool) -> PlanOptions {
    PlanOptions { patch: json!({}), upsert: false, reinstall, skips_duplicates: false, now: NOW }
}

fn candidate(name: &str, context: &str) -> Candidate {
    Candidate { name: name.to_owned(), context: context.to_owned(), excluded: None }
}

fn empty(kube_system_uid: &str) -> TargetFacts {
    TargetFacts { kube_system_uid: kube_system_uid.to_owned(), ..TargetFacts::default() }
}

fn cluster(name: &str, phase: &str, bound: Option<&str>) -> (String, Value) {
    let metadata = json!({"name": name, "uid": format!("uid-{name}"), "annotations": {KUBE_SYSTEM_ANNOTATION: bound}});
    (name.to_owned(), json!({"metadata": metadata, "status": {"phase": phase}}))
}

/// Returns every state of a Kubernetes cluster: without an agent, or with one that is starting, enrolled or foreign.
fn cluster_states(kube_system_uid: &str) -> Vec<TargetFacts> {
    let mut states = vec![empty(kube_system_uid)];
    for name in ["a", "b", "elsewhere"] {
        let starting =
            TargetFacts { installed_name: Some(name.to_owned()), has_deployment: true, ..empty(kube_system_uid) };
        let enrolled = TargetFacts { enrolled_uids: [format!("uid-{name}")].into(), ..starting.clone() };
        states.extend([starting, enrolled]);
    }
    states.push(TargetFacts { foreign_agent: Some("a chart".to_owned()), ..empty(kube_system_uid) });
    states
}

fn hub_states() -> Vec<BTreeMap<String, Value>> {
    let states = |name: &'static str| {
        let phases = ["Pending", "Connected", "Disconnected"].into_iter();
        phases.flat_map(move |it| [None, Some("k0")].map(|bound| Some(cluster(name, it, bound)))).chain([None])
    };
    states("a").flat_map(|a| states("b").map(move |b| a.clone().into_iter().chain(b).collect())).collect()
}

/// Checks the promises in the comment of [`plan`], and returns the number of installations.
fn check_plan(inspections: &[Inspection<'_>], clusters: &BTreeMap<String, Value>, reinstall: bool) -> usize {
    let (mut names, mut places) = (BTreeSet::new(), BTreeSet::new());
    for ((candidate, facts), action) in inspections.iter().zip(plan::plan(inspections, clusters, &options(reinstall))) {
        let (Action::Install { .. }, Ok(facts)) = (action, facts) else { continue };
        let name = candidate.name.as_str();
        assert!(names.insert(name) && places.insert(&facts.kube_system_uid), "{inspections:?}");
        let state = clusters.get(name).map(ClusterRef::new).unwrap_or_default().phase();
        assert!(state != ClusterPhase::Connected && facts.foreign_agent.is_none(), "{facts:?}");
        assert!(facts.enrolled_as(clusters).is_none_or(|owner| owner == name), "{facts:?}");
        let bound = clusters.get(name).and_then(|cluster| manifest::annotation(cluster, KUBE_SYSTEM_ANNOTATION));
        let is_untouched = state == ClusterPhase::Pending
            && facts.agent_name().is_none_or(|installed| installed == name)
            && facts.enrolled_uids.iter().all(|uid| clusters.contains_key(name) && *uid == format!("uid-{name}"))
            && bound.is_none_or(|bound| bound == facts.kube_system_uid);
        assert!(reinstall || is_untouched, "{name}: {facts:?} {clusters:?}");
    }
    names.len()
}

#[test]
fn no_plan_replaces_an_agent_or_installs_twice() {
    let candidates = NAMES.map(|name| candidate(name, name));
    let (hubs, mut counts) = (hub_states(), BTreeSet::new());
    for first in cluster_states("k0") {
        for second in cluster_states("k1").into_iter().chain([first.clone()]) {
            for (one, other) in [(0, 0), (0, 1), (1, 0)] {
                let inspections = [(&candidates[one], Ok(first.clone())), (&candidates[other], Ok(second.clone()))];
                for clusters in &hubs {
                    counts.extend([false, true].map(|reinstall| check_plan(&inspections, clusters, reinstall)));
                }
            }
        }
    }
    assert_eq!(counts, [0, 1, 2].into());
}

#[test]
fn a_join_token_is_reused_only_for_its_cluster_and_while_it_lasts() {
    let (a, clusters) = (candidate("a", "a"), [cluster("a", "Pending", Some("k0"))].into());
    for (uid, seconds, is_reused) in [("uid-a", 3_600, true), ("uid-a", 60, false), ("uid-old", 3_600, false)] {
        let expires = NOW.plus(Millis::from_secs(seconds)).rfc3339();
        let token = Some(json!({"metadata": {"uid": uid}, "status": {"expirationTimestamp": expires}}));
        let facts = TargetFacts { token: token.clone(), ..empty("k0") };
        let expected = Action::Install { token: token.filter(|_| is_reused) };
        assert_eq!(plan::plan(&[(&a, Ok(facts))], &clusters, &options(false)), [expected]);
    }
}

#[test]
fn waiting_clusters_are_matched_by_url_and_then_by_name() {
    let contexts = ["arn:aws:eks:eu-west-1:1:cluster/a", "admin@B", "b", "c", "tunnel", "windlass"];
    let config = json!({
        "contexts": contexts.map(|name| json!({"name": name, "context": {"cluster": name}})),
        "clusters": [{"name": "tunnel", "cluster": {"server": "https://c/"}}],
    });
    let mut clusters: BTreeMap<_, _> = ["a", "b", "c", "windlass"].map(|name| cluster(name, "Pending", None)).into();
    clusters.get_mut("c").unwrap()["spec"] = json!({"servers": ["https://c"]});
    clusters.extend([cluster("tunnel", "Disconnected", None)]);
    let found = contexts::of_waiting(&config, None, &clusters);
    let pairs: Vec<(&str, &str)> = found.iter().map(|it| (it.name.as_str(), it.context.as_str())).collect();
    assert_eq!(pairs, [("a", contexts[0]), ("b", "b"), ("c", "tunnel"), ("windlass", "")]);
    assert_eq!(contexts::cluster_name("gke_Shop_europe-west1_eu.1"), "gke-shop-europe-west1-eu-1");
}

#[test]
fn an_option_that_would_have_no_effect_is_a_usage_error() {
    let parse = |rest: &str| crate::args::Arguments::try_parse_from(format!("windlass cluster add {rest}").split(' '));
    for rest in
        ["a", "a --kube-context c --reinstall --no-wait", "--waiting --selector a=b", "--all-contexts --parallel 2"]
    {
        parse(rest).expect(rest);
    }
    for rest in [
        "--kube-context c",
        "a --all-contexts",
        "a --reinstall",
        "a --timeout 1m",
        "a --kube-context c --manifest",
        "a --kube-context c --parallel 2",
        "--waiting --kube-context c",
        "--waiting --reinstall",
        "--all-contexts --selector a=b",
        "--all-contexts --server-url https://a",
    ] {
        assert_eq!(parse(rest).expect_err(rest).exit_code(), 2);
    }
}
