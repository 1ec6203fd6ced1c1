//! Tests of fleet tokens, including the invariants of [`windlass_hub_core::fleet_tokens`] under generated command sequences.

use std::collections::{BTreeMap, BTreeSet};

use windlass_hub_core::fleet_tokens::{
    FLEET_TOKENS_MAX, FleetCommand, FleetEnrolment, FleetGrant, FleetRecord, PENDING_PER_TOKEN_MAX, REMOVED_NAMES_MAX,
};
use windlass_model::resource::{CLUSTER_ALIAS_ANNOTATION, Destination, SECRET_TYPE_LABEL};

use super::*;
use crate::projects::{ClusterEntry, Destinations};

const LIFETIME: Millis = Millis::from_secs(100);

fn map(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

fn grant(max_uses: u32, needs_approval: bool) -> FleetGrant {
    FleetGrant {
        name_pattern: "{s-*,east,in-cluster}".to_owned(),
        max_uses,
        labels: map(&[("tier", "edge")]),
        allowed_labels: map(&[("region", "eu-*")]),
        project: "shops".to_owned(),
        needs_approval,
    }
}

fn key(number: u32) -> Digest {
    Digest::of(&number.to_le_bytes())
}

fn cluster_key(name: &str) -> ObjectKey {
    ObjectKey::new(Kind::Cluster, "", name)
}

impl Hub {
    fn create_fleet_token(&mut self, name: &str, grant: FleetGrant) -> Result<Reply, Rejection> {
        let (hash, expires_at) = (Digest::of(name.as_bytes()), self.clock.plus(LIFETIME));
        self.apply(FleetCommand::Create { name: name.to_owned(), hash, expires_at, grant }.into())
    }

    fn redeem(&mut self, token: &str, name: &str, agent: u32, labels: &[(&str, &str)]) -> Result<Reply, Rejection> {
        let enrolment = FleetEnrolment {
            hash: Digest::of(token.as_bytes()),
            cluster: name.to_owned(),
            labels: map(labels),
            key: key(agent),
            serial: u128::from(self.requests).to_le_bytes(),
            uid: format!("uid-{}", self.requests),
        };
        self.apply(FleetCommand::Redeem(enrolment).into())
    }

    fn approve(&mut self, name: &str, agent: u32) -> Result<Reply, Rejection> {
        self.apply(FleetCommand::Approve { cluster: name.to_owned(), key: key(agent) }.into())
    }

    fn reject(&mut self, name: &str, agent: u32) -> Result<Reply, Rejection> {
        self.apply(FleetCommand::Reject { cluster: name.to_owned(), key: key(agent) }.into())
    }

    fn add_cluster(&mut self, name: &str, alias: &str, server: &str) -> Result<Reply, Rejection> {
        let servers: Vec<&str> = Some(server).filter(|server| !server.is_empty()).into_iter().collect();
        let metadata = json!({"name": name, "annotations": {CLUSTER_ALIAS_ANNOTATION: alias}});
        let uid = format!("uid-{}", self.requests);
        self.create(Kind::Cluster, "", name, &uid, json!({"metadata": metadata, "spec": {"servers": servers}}))
    }

    fn remove_cluster(&mut self, name: &str) -> Result<Reply, Rejection> {
        self.apply(Command::Write { writes: vec![Write::Delete { key: cluster_key(name) }] })
    }

    fn uses(&self) -> u32 {
        self.state.fleet_tokens().map(|(_, token)| token.uses).sum()
    }
}

#[test]
fn a_retry_gets_a_certificate_without_using_the_token_again() {
    let mut hub = Hub::new();
    hub.create_fleet_token("t", grant(1, false)).unwrap();
    let first = hub.redeem("t", "s-1", 1, &[("region", "eu-1")]).unwrap().cluster.unwrap();
    assert_eq!(*hub.state.object(&cluster_key("s-1")).unwrap().labels, map(&[("region", "eu-1"), ("tier", "edge")]));
    hub.clock = hub.clock.plus(LIFETIME).plus(LIFETIME);
    let serial = u128::from(hub.requests).to_le_bytes();
    assert_eq!(hub.redeem("t", "s-1", 1, &[]).unwrap().cluster.as_ref(), Some(&first));
    assert_eq!(hub.state.admit_key(&first.1, &serial, &key(1), Incarnation(1)), Ok(()));
    assert!(matches!(hub.redeem("t", "s-2", 1, &[]), Err(Rejection::Forbidden(_))), "one key has one Cluster");
    assert_eq!(hub.uses(), 1);
}

#[test]
fn an_approval_creates_the_cluster_for_the_key_that_requested_it() {
    let mut hub = Hub::new();
    hub.create_fleet_token("t", grant(5, true)).unwrap();
    assert_eq!(hub.redeem("t", "s-1", 1, &[]).unwrap().cluster, None);
    assert!(matches!(hub.redeem("t", "s-1", 1, &[]), Err(Rejection::Precondition(_))), "the agent retries later");
    assert!(matches!(hub.redeem("t", "s-1", 2, &[]), Err(Rejection::Forbidden(_))));
    hub.reject("s-1", 1).unwrap();
    assert!(matches!(hub.redeem("t", "s-1", 1, &[]), Err(Rejection::Forbidden(_))), "a retry is no new request");
    hub.redeem("t", "s-1", 2, &[]).unwrap();
    assert!(matches!(hub.approve("s-1", 1), Err(Rejection::NotFound { .. })));
    hub.approve("s-1", 2).unwrap();
    assert!(hub.redeem("t", "s-1", 2, &[]).unwrap().cluster.is_some());
    assert_eq!(hub.uses(), 2);
    let verbs: Vec<&str> =
        hub.state.decisions_after(0).map(|link| windlass_hub_core::audit::input(&link.decision, "verb")).collect();
    assert!(verbs.ends_with(&["create-token", "request", "reject", "request", "approve", "join"]), "{verbs:?}");
}

#[test]
fn invalid_grants_are_rejected_with_their_field() {
    let valid = grant(1, false);
    for (field, grant) in [
        ("spec.namePattern", FleetGrant { name_pattern: String::new(), ..valid.clone() }),
        ("spec.namePattern", FleetGrant { name_pattern: "s-[".to_owned(), ..valid.clone() }),
        ("spec.maxUses", FleetGrant { max_uses: 0, ..valid.clone() }),
        ("spec.project", FleetGrant { project: "a/b".to_owned(), ..valid.clone() }),
        ("spec.labels.a", FleetGrant { labels: map(&[("a", "b c")]), ..valid.clone() }),
        ("spec.labels", FleetGrant { labels: map(&[(SECRET_TYPE_LABEL, "cluster")]), ..valid.clone() }),
        ("spec.allowedLabels.tier", FleetGrant { allowed_labels: map(&[("tier", "*")]), ..valid }),
    ] {
        let rejection = Hub::new().create_fleet_token("t", grant).unwrap_err();
        assert!(rejection.to_string().starts_with(&format!("{field}: ")), "{field}: {rejection}");
    }
}

#[test]
fn tokens_requests_and_removed_names_are_limited() {
    let mut hub = Hub::new();
    for number in 0..FLEET_TOKENS_MAX {
        hub.create_fleet_token(&format!("t{number}"), grant(5_000, true)).unwrap();
    }
    assert!(matches!(hub.create_fleet_token("more", grant(1, true)), Err(Rejection::Forbidden(_))));
    for agent in 0..u32::try_from(PENDING_PER_TOKEN_MAX).unwrap() {
        hub.redeem("t0", &format!("s-{agent}"), agent, &[]).unwrap();
    }
    assert!(matches!(hub.redeem("t0", "s-more", u32::MAX, &[]), Err(Rejection::Precondition(_))));
    hub.redeem("t1", "s-more", u32::MAX, &[]).unwrap();
    for number in (0..).take(REMOVED_NAMES_MAX) {
        hub.state.force_fleet_record(FleetRecord::RemovedName(format!("old-{number}"), Millis(20_000 - number)));
    }
    hub.remove_cluster("east").unwrap();
    let names = hub.state.internals().removed_names;
    assert_eq!((names.size(), names.contains_key("east"), names.contains_key("old-9999")), (10_000, true, false));
}

#[test]
fn an_earlier_state_version_stores_nothing_about_fleet_tokens() {
    let mut hub = Hub::at_version(6);
    assert!(matches!(hub.create_fleet_token("t", grant(1, false)), Err(Rejection::Precondition(_))));
    hub.remove_cluster("east").unwrap();
    assert_eq!(hub.state.fleet_records().count(), 0);
}

const NAMES: [&str; 7] = ["s-1", "s-2", "s-3", "east", "in-cluster", "other", "s-A"];
const TOKENS: [&str; 2] = ["t0", "t1"];
/// Labels that an agent requests. The grant permits only the first three.
const LABELS: [&[(&str, &str)]; 7] = [
    &[],
    &[("region", "eu-1")],
    &[("tier", "edge")],
    &[("region", "us-1")],
    &[("region", "eu-a b")],
    &[("tier", "core")],
    &[("region", "eu-1"), ("env", "prod")],
];

#[derive(Clone, Debug)]
enum FleetStep {
    CreateToken(&'static str, u32, bool),
    Revoke(&'static str),
    Redeem(&'static str, &'static str, u32, usize),
    /// Approves or rejects the pending request at this position, if there is one.
    Decide(usize, bool),
    /// Creates a Cluster with an alias and with a `windlass://` URL, each if it is not empty.
    AddCluster(&'static str, &'static str, &'static str),
    RemoveCluster(&'static str),
    Wait,
}

fn fleet_step() -> impl Strategy<Value = FleetStep> {
    use proptest::sample::select;
    let name = || prop_oneof![4 => select(&NAMES[..3]), 1 => select(&NAMES[..])];
    let optional = || prop_oneof![2 => Just(""), 1 => select(&NAMES[..3])];
    let (token, labels) = (|| select(&TOKENS[..]), prop_oneof![3 => 0..3_usize, 1 => 0..LABELS.len()]);
    prop_oneof![
        3 => (token(), 1..4_u32, any::<bool>()).prop_map(|(a, b, c)| FleetStep::CreateToken(a, b, c)),
        1 => token().prop_map(FleetStep::Revoke),
        12 => (token(), name(), 0..5_u32, labels).prop_map(|(a, b, c, d)| FleetStep::Redeem(a, b, c, d)),
        3 => (0..2_usize, any::<bool>()).prop_map(|(a, b)| FleetStep::Decide(a, b)),
        2 => (select(&NAMES[..6]), optional(), optional()).prop_map(|(a, b, c)| FleetStep::AddCluster(a, b, c)),
        3 => name().prop_map(FleetStep::RemoveCluster),
        1 => Just(FleetStep::Wait),
    ]
}

/// Returns the Cluster that each destination name resolves to, by name or by URL, as the planner resolves it.
fn destinations(state: &State) -> BTreeMap<(&'static str, bool), String> {
    let index = Destinations::new(state.objects(Kind::Cluster, None).map(|(key, record)| {
        let value = record.value();
        ClusterEntry {
            name: key.name.name.clone(),
            servers: serde_json::from_value(value["spec"]["servers"].clone()).unwrap_or_default(),
            alias: value["metadata"]["annotations"][CLUSTER_ALIAS_ANNOTATION].as_str().unwrap_or_default().to_owned(),
            ..ClusterEntry::default()
        }
    }));
    let resolve = |(name, is_url): (&'static str, bool)| {
        let (server, plain) = if is_url { (format!("windlass://{name}"), "") } else { (String::new(), name) };
        let found = index.resolve(&Destination { server, name: plain.to_owned(), namespace: String::new() });
        Some(((name, is_url), found.ok()?.name))
    };
    NAMES.into_iter().flat_map(|name| [(name, false), (name, true)]).filter_map(resolve).collect()
}

/// Checks invariants 1 and 2 after a redemption or an approval, and returns the names of the new Clusters.
fn check_only_granted_clusters_are_added(before: &State, after: &State) -> Vec<String> {
    for (key, old) in before.objects(Kind::Cluster, None) {
        let new = after.object(key).unwrap();
        assert_eq!((&old.uid, &old.labels, &old.value()["spec"]), (&new.uid, &new.labels, &new.value()["spec"]));
        assert_eq!(before.cluster(&old.uid).unwrap().key, after.cluster(&old.uid).unwrap().key);
    }
    let (old, new) = (destinations(before), destinations(after));
    assert!(old.iter().all(|(destination, cluster)| new.get(destination) == Some(cluster)), "{old:?} became {new:?}");
    let added = after.objects(Kind::Cluster, None).filter(|(key, _)| before.object(key).is_none());
    let check = |(key, record): (&ObjectKey, &std::sync::Arc<windlass_hub_core::ObjectRecord>)| {
        let name = key.name.name.clone();
        assert!(NAMES[..4].contains(&name.as_str()) && old.keys().all(|(taken, _)| *taken != name), "{name}");
        assert!([map(&[("tier", "edge")]), map(&[("tier", "edge"), ("region", "eu-1")])].contains(&record.labels));
        assert_eq!(record.value()["spec"], json!({"project": "shops"}));
        assert!(
            crate::settings::validate::validate(key, crate::settings::validate::Scope::Main, &record.value()).is_ok()
        );
        name
    };
    added.map(check).collect()
}

/// Redeems a token and checks all invariants. `removed` are the destination names of the Clusters removed so far.
fn check_redemption(hub: &mut Hub, removed: &BTreeSet<&str>, (token, name, agent, labels): (&str, &str, u32, usize)) {
    let (before, uses) = (hub.state.clone(), hub.uses());
    let is_known = before.clusters().any(|(_, record)| record.key == Some(key(agent)))
        || before.internals().cluster_requests.contains_key(&key(agent));
    let record = before.fleet_tokens().find(|(known, _)| *known == token).map(|(_, record)| record);
    let usable = record.filter(|record| record.expires_at >= hub.clock && record.uses < record.grant.max_uses);
    let result = hub.redeem(token, name, agent, LABELS[labels]);
    let added = check_only_granted_clusters_are_added(&before, &hub.state);
    let is_new = result.is_ok() && !is_known;
    assert_eq!(hub.uses(), uses + u32::from(is_new));
    // An alias of several Clusters selects none, but it is taken.
    let is_alias = before
        .objects(Kind::Cluster, None)
        .any(|(_, cluster)| cluster.value()["metadata"]["annotations"][CLUSTER_ALIAS_ANNOTATION] == name);
    let is_free = destinations(&before).keys().all(|(taken, _)| *taken != name)
        && !is_alias
        && before.pending_clusters().all(|(_, request)| request.cluster != name);
    assert_eq!(is_new, !is_known && usable.is_some() && labels < 3 && NAMES[..4].contains(&name) && is_free);
    let needs_approval = usable.is_some_and(|record| record.grant.needs_approval) || removed.contains(name);
    assert_eq!(added.len(), usize::from(is_new && !needs_approval));
    if let Some((certified, uid)) = result.ok().and_then(|reply| reply.cluster) {
        assert_eq!((certified.as_str(), hub.state.cluster(&uid).unwrap().key), (name, Some(key(agent))));
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 300,
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn no_sequence_lets_a_token_take_over_a_cluster(steps in proptest::collection::vec(fleet_step(), 1..60)) {
        let (mut hub, mut removed) = (Hub::new(), BTreeSet::new());
        for step in steps {
            let before = hub.state.clone();
            match step {
                FleetStep::CreateToken(name, uses, approval) => drop(hub.create_fleet_token(name, grant(uses, approval))),
                FleetStep::Revoke(name) => {
                    drop(hub.apply(FleetCommand::Revoke { name: name.to_owned() }.into()));
                    assert!(hub.state.pending_clusters().all(|(_, request)| request.token != name));
                }
                FleetStep::Redeem(token, name, agent, labels) => {
                    check_redemption(&mut hub, &removed, (token, name, agent, labels));
                }
                FleetStep::Decide(position, is_approved) => {
                    let Some((key, request)) = before.pending_clusters().nth(position) else { continue };
                    let (cluster, key) = (request.cluster.clone(), *key);
                    let command =
                        if is_approved { FleetCommand::Approve { cluster, key } } else { FleetCommand::Reject { cluster, key } };
                    let is_created = hub.apply(command.into()).is_ok() && is_approved;
                    assert_eq!(check_only_granted_clusters_are_added(&before, &hub.state).len(), usize::from(is_created));
                }
                FleetStep::AddCluster(name, alias, url) => {
                    let server = if url.is_empty() { String::new() } else { format!("windlass://{url}") };
                    drop(hub.add_cluster(name, alias, &server));
                }
                FleetStep::RemoveCluster(name) => {
                    if let (Some(record), Ok(_)) = (before.object(&cluster_key(name)), hub.remove_cluster(name)) {
                        removed.extend(NAMES.into_iter().filter(|known| record.body.serialized().contains(&format!("{known}\""))));
                    }
                }
                FleetStep::Wait => hub.clock = hub.clock.plus(Millis::from_secs(60)),
            }
        }
        let mut reader = snapshot::Reader::default();
        snapshot::write(&hub.state, |record| reader.record(&record)).unwrap();
        assert!(reader.finish().unwrap().fleet_records().eq(hub.state.fleet_records()));
    }
}
