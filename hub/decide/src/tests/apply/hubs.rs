//! Tests of the rules that `apply` enforces for the membership of hubs.

use windlass_formats::time::Millis;
use windlass_hub_core::{
    Command, Effect, Envelope, Rejection, STATE_VERSION, STATE_VERSION_MIN, State,
    apply::membership::hubs::RESTORE_REVISIONS,
    command::{HubAnnouncement, SessionChange},
    snapshot,
    state::{CLOCKS_DIFFER_MAX, HubRecord, TrustRecord},
};
use windlass_model::ids::{Digest, Incarnation};

use super::{CLUSTER, Hub};

fn announcement(port: u16) -> HubAnnouncement {
    HubAnnouncement {
        name: format!("hub-{port}"),
        address: format!("10.0.0.1:{port}"),
        agents: vec![format!("hub.example:{port}")],
        software: "windlass-hub/0.1.0".to_owned(),
        state_version: STATE_VERSION,
    }
}

fn announce(node: u64, store: u8) -> Command {
    Command::AnnounceHub { node, store: [store; 16], key: Digest([1; 32]), hub: announcement(1) }
}

fn admit(token: &[u8], key: u8, port: u16) -> Command {
    let (hash, key) = (Digest::of(token), Digest([key; 32]));
    Command::AdmitHub { hash, key, store: [key.0[0]; 16], hub: announcement(port) }
}

fn group() -> Hub {
    let mut hub = Hub::new();
    hub.apply(announce(1, 1)).unwrap();
    for token in [b"a", b"b"] {
        let expires_at = Millis::from_secs(2_000);
        hub.apply(Command::AddHubToken { hash: Digest::of(token), expires_at }).unwrap();
    }
    hub
}

fn nodes(state: &State) -> Vec<u64> {
    state.hubs().map(|(node, _)| node).collect()
}

#[test]
fn a_token_admits_one_node_once_and_ids_are_never_given_again() {
    let mut hub = group();
    let reply = hub.apply(admit(b"a", 2, 2)).unwrap();
    assert_eq!(reply.cluster, Some(("2".to_owned(), "c".to_owned())));
    assert_eq!(hub.effects, [Effect::Hubs]);
    assert_eq!(hub.apply(admit(b"a", 2, 2)).unwrap().cluster, reply.cluster, "the same key may retry");
    assert!(matches!(hub.apply(admit(b"a", 3, 3)), Err(Rejection::Identity(_))), "another key");
    assert!(matches!(hub.apply(admit(b"unknown", 3, 3)), Err(Rejection::Identity(_))));
    assert!(matches!(hub.apply(admit(b"b", 3, 2)), Err(Rejection::Precondition(_))), "the address of node 2");
    let mut late = hub.envelope(admit(b"b", 3, 3), Vec::new());
    late.proposed_at = Millis::from_secs(2_001);
    assert!(hub.state.clone().apply(&late).result.is_err(), "expired");

    hub.apply(Command::RemoveHub { node: 2 }).unwrap();
    assert!(hub.apply(Command::RemoveHub { node: 2 }).is_err(), "gone");
    assert!(hub.apply(announce(2, 2)).is_err(), "a removed hub is rejected permanently");
    assert!(hub.apply(admit(b"a", 2, 2)).is_err(), "its token, too");
    assert!(matches!(hub.apply(Command::RemoveHub { node: 1 }), Err(Rejection::Forbidden(_))), "the last one");
    hub.apply(admit(b"b", 3, 2)).unwrap();
    assert_eq!(nodes(&hub.state), [1, 3]);
}

#[test]
fn the_first_hubs_id_is_not_given_to_another_hub() {
    let mut hub = Hub::new();
    hub.apply(Command::AddHubToken { hash: Digest::of(b"a"), expires_at: Millis::from_secs(2_000) }).unwrap();
    assert!(hub.apply(admit(b"a", 2, 2)).is_err(), "the first hub has not announced itself yet");
    hub.apply(announce(1, 1)).unwrap();
    assert_eq!(hub.apply(admit(b"a", 2, 2)).unwrap().cluster, Some(("2".to_owned(), "c".to_owned())));
}

#[test]
fn a_disk_that_is_not_the_admitted_one_is_no_member() {
    let mut hub = group();
    hub.apply(announce(1, 1)).unwrap();
    assert!(hub.effects.is_empty(), "the announcement is unchanged");
    assert!(matches!(hub.apply(announce(1, 9)), Err(Rejection::Identity(_))), "another store");
    assert!(matches!(hub.apply(announce(7, 7)), Err(Rejection::Identity(_))), "never admitted");
}

#[test]
fn the_version_rises_when_every_member_understands_it() {
    let mut hub = group();
    hub.state.meta_mut().version = STATE_VERSION_MIN - 1;
    let refused = hub.apply(Command::RemoveHub { node: 1 }).unwrap_err();
    assert!(refused.to_string().contains(&format!("state version {STATE_VERSION_MIN}")), "{refused}");
    assert_eq!(hub.state.next_version(), Some(STATE_VERSION));
    hub.state.meta_mut().version = STATE_VERSION;
    let old = HubAnnouncement { state_version: 1, ..announcement(2) };
    let join = Command::AdmitHub { hash: Digest::of(b"a"), key: Digest([2; 32]), store: [2; 16], hub: old };
    assert!(hub.apply(join).is_err(), "an older Windlass version cannot join");
    assert!(hub.apply(Command::RaiseVersion { version: STATE_VERSION + 1 }).is_err(), "no hub supports this version");
}

#[test]
fn a_hub_issues_certificates_for_itself_alone() {
    let mut hub = group();
    hub.apply(admit(b"a", 2, 2)).unwrap();
    let key = |byte| Digest([byte; 32]);
    let may = |state: &State| {
        [(1, 1), (2, 2), (2, 1), (2, 9), (7, 9), (7, 2)].map(|(by, node)| state.may_issue(key(by), node))
    };
    assert_eq!(
        may(&hub.state),
        [true, true, false, false, true, false],
        "key 7 may join as the new node 9, but may not pose as node 2"
    );
    hub.apply(Command::RemoveHub { node: 2 }).unwrap();
    assert!(!hub.state.may_issue(key(2), 9), "a removed hub must not pose as a new one");
}

#[test]
fn trust_moves_one_version_at_a_time() {
    let mut hub = group();
    let trust = |version| TrustRecord { version, roots: format!("roots {version}"), ..TrustRecord::default() };
    hub.apply(Command::SetTrust { trust: trust(1) }).unwrap();
    assert_eq!(hub.effects, [Effect::Trust { version: 1 }]);
    assert!(hub.apply(Command::SetTrust { trust: trust(1) }).is_err(), "a racing rotation");
    assert_eq!(hub.state.trust().roots, "roots 1");
}

#[test]
fn the_majority_of_state_hashes_counts_only_known_hubs() {
    let mut hub = group();
    for (token, key) in [(b"a", 2), (b"b", 3)] {
        hub.apply(admit(token, key, u16::from(key))).unwrap();
    }
    let mut state = |node, hash: u8| {
        hub.apply(Command::StateHash { node, applied: 10, hash: Digest([hash; 32]) }).unwrap();
        hub.state.internals().hashes.majority(&[1, 2, 3])
    };
    assert_eq!(state(1, 1), None);
    assert_eq!(state(9, 1), None, "the hash of an unknown node is ignored");
    assert_eq!(state(3, 2), None);
    assert_eq!(state(2, 1), Some(Digest([1; 32])));
    hub.apply(Command::StateHash { node: 1, applied: 9, hash: Digest([5; 32]) }).unwrap();
    assert!(hub.effects.is_empty(), "a hash for an older position is ignored");
}

#[test]
fn a_restore_raises_the_epoch_deletes_nothing_and_trusts_keys() {
    let mut hub = group();
    let before = hub.state.clone();
    let record = (**before.hub(1).unwrap()).clone();
    let restored =
        Command::Restored { cluster_id: "new".to_owned(), node: 1, hub: HubRecord { store: [7; 16], ..record } };
    hub.apply(restored.clone()).unwrap();
    assert!(hub.apply(restored).is_err(), "once");
    assert!(hub.state.meta().epoch > before.meta().epoch);
    assert!(hub.state.meta().revision.0 >= before.meta().revision.0 + RESTORE_REVISIONS);
    assert_eq!(hub.state.all_objects().count(), before.all_objects().count());
    let copy = snapshot_of(&hub.state);
    assert_eq!(snapshot::hash(&copy), snapshot::hash(&hub.state), "all of it is in snapshots");

    // The agent renewed its certificate after the backup, so its key alone admits it once.
    let (newer, key) = ([0x55; 16], Digest([9; 32]));
    assert!(hub.state.admit_key(CLUSTER, &newer, &Digest([8; 32]), Incarnation(4)).is_err(), "another key");
    hub.state.admit_key(CLUSTER, &newer, &key, Incarnation(4)).unwrap();
    let connected =
        SessionChange::Connected { cluster: CLUSTER.to_owned(), incarnation: Incarnation(4), serial: newer };
    hub.apply(Command::Batch { hub: 1, sessions: vec![connected], receipts: Vec::new() }).unwrap();
    hub.state.admit_key(CLUSTER, &newer, &key, Incarnation(4)).unwrap();
    assert!(
        hub.state.admit_key(CLUSTER, &[9; 16], &key, Incarnation(4)).is_err(),
        "the certificate from the backup is no longer valid"
    );
}

#[test]
fn one_clock_a_year_ahead_moves_nothing() {
    const YEAR: Millis = Millis::from_secs(31_536_000);
    let mut hub = group();
    hub.apply(admit(b"a", 2, 2)).unwrap();
    hub.apply(admit(b"b", 3, 3)).unwrap();
    hub.state.meta_mut().version = STATE_VERSION;
    let now = Millis::from_secs(1_000_000);
    let tell = |hub: &mut Hub, node, clock: Millis| {
        let envelope = Envelope { proposed_at: clock, ..hub.envelope(Command::Clock { node }, Vec::new()) };
        hub.state.apply(&envelope).result.unwrap();
    };
    // The wrong clock is used while it is the only one, and is corrected afterwards.
    tell(&mut hub, 3, now.plus(YEAR));
    assert_eq!(hub.state.meta().wall, now.plus(YEAR));
    tell(&mut hub, 1, now);
    tell(&mut hub, 2, now.plus(Millis(2_000)));
    tell(&mut hub, 1, now.plus(Millis(3_000)));
    assert_eq!(hub.state.meta().wall, now.plus(Millis(3_000)));
    tell(&mut hub, 3, now.plus(YEAR));
    assert_eq!(hub.state.meta().wall, now.plus(Millis(3_000)));
    hub.state.meta_mut().version = 7;
    tell(&mut hub, 3, now.plus(YEAR));
    assert_eq!(hub.state.meta().wall, now.plus(Millis(3_000)).plus(CLOCKS_DIFFER_MAX), "the released result");
    hub.state.meta_mut().version = STATE_VERSION;
    assert_eq!(snapshot::hash(&snapshot_of(&hub.state)), snapshot::hash(&hub.state));
}

#[test]
fn a_single_hub_that_was_off_for_a_day_is_right_at_once() {
    let mut hub = Hub::new();
    hub.apply(announce(1, 1)).unwrap();
    hub.state.meta_mut().version = STATE_VERSION;
    let before = Millis::from_secs(1_000_000);
    for (clock, expected) in [(before, before), (before.plus(Millis::from_secs(86_400)), Millis::from_secs(1_086_400))]
    {
        let envelope = Envelope { proposed_at: clock, ..hub.envelope(Command::Clock { node: 1 }, Vec::new()) };
        hub.state.apply(&envelope).result.unwrap();
        assert_eq!(hub.state.meta().wall, expected);
    }
}

fn snapshot_of(state: &State) -> State {
    let mut records = Vec::new();
    snapshot::write::<snapshot::SnapshotError>(state, |record| {
        records.push(record);
        Ok(())
    })
    .unwrap();
    snapshot::read(records.iter().map(Vec::as_slice)).unwrap()
}
