//! Tests of operator key rotation and of re-encrypting Secrets.

use serde_json::json;
use windlass_formats::time::Millis;
use windlass_hub_core::{
    Command, ObjectKey, Rejection, State,
    command::{HubAnnouncement, KeyChange, ReencryptedSecret, Write},
    snapshot,
    state::{GroupKey, KeyId, LoadedKeys, TrustRecord},
};
use windlass_model::{ids::Digest, resource::Kind};

use super::Hub;

const OLD: KeyId = KeyId([1; 8]);
const NEW: KeyId = KeyId([2; 8]);

/// Returns a hub cluster of three hubs with one operator key.
fn group() -> Hub {
    let mut hub = Hub::new();
    let announced = |node: u8| HubAnnouncement {
        name: format!("hub-{node}"),
        address: format!("10.0.0.{node}:7444"),
        agents: Vec::new(),
        software: String::new(),
        state_version: windlass_hub_core::STATE_VERSION,
    };
    hub.apply(Command::AnnounceHub { node: 1, store: [1; 16], key: Digest([1; 32]), hub: announced(1) }).unwrap();
    for node in [2, 3] {
        let hash = Digest([node; 32]);
        hub.apply(Command::AddHubToken { hash, expires_at: Millis::from_secs(2_000) }).unwrap();
        hub.apply(Command::AdmitHub { hash, key: hash, store: [node; 16], hub: announced(node) }).unwrap();
    }
    let trust = TrustRecord { version: 1, sealed_root_key: b"old".to_vec(), ..TrustRecord::default() };
    hub.apply(Command::SetTrust { trust }).unwrap();
    hub
}

fn hold(node: u64, held: &[KeyId]) -> Command {
    Command::ReportKeys { node, keys: LoadedKeys { held: held.to_vec(), disk: OLD } }
}

fn change(trust_version: u64, away: &[u64]) -> Command {
    let key = GroupKey { id: NEW, derived: b"derived".to_vec(), renewals: 0 };
    let change = KeyChange { key, trust_version, root_key: b"new".to_vec(), away: away.to_vec(), ends_tokens: false };
    Command::ChangeKey { change: Box::new(change) }
}

#[test]
fn a_key_rotation_needs_the_key_on_every_hub() {
    let mut hub = group();
    hub.apply(hold(1, &[OLD, NEW])).unwrap();
    hub.apply(hold(2, &[OLD])).unwrap();
    let refused = hub.apply(change(1, &[])).unwrap_err().to_string();
    assert!(refused.contains("node 2 (hub-2), node 3 (hub-3)") && refused.contains(&NEW.to_string()), "{refused}");
    assert!(hub.state.group_key().is_none() && hub.state.trust().sealed_root_key == b"old");
    hub.apply(hold(2, &[OLD, NEW])).unwrap();
    assert!(hub.apply(change(1, &[])).is_err(), "node 3 has not reported its keys");
    hub.apply(change(1, &[3])).unwrap();
    assert_eq!(hub.state.group_key().map(|key| key.id), Some(NEW));
    assert_eq!(hub.state.trust().sealed_root_key, b"new");
    assert_eq!(hub.state.without_key(NEW).collect::<Vec<_>>(), [3]);
}

#[test]
fn a_rotation_revokes_join_tokens_only_on_request() {
    for ends_tokens in [false, true] {
        let (mut hub, hash) = (group(), Digest([9; 32]));
        hub.apply(Command::AddHubToken { hash, expires_at: Millis::from_secs(2_000) }).unwrap();
        let Command::ChangeKey { mut change } = change(1, &[1, 2, 3]) else { panic!("another command") };
        change.ends_tokens = ends_tokens;
        hub.apply(Command::ChangeKey { change }).unwrap();
        assert_eq!(hub.state.internals().hub_tokens.contains_key(&hash), !ends_tokens);
    }
}

#[test]
fn a_root_encrypted_with_the_old_key_is_rejected() {
    let mut hub = group();
    for node in 1..=3 {
        hub.apply(hold(node, &[OLD, NEW])).unwrap();
    }
    assert!(matches!(hub.apply(change(0, &[])), Err(Rejection::Precondition(_))), "made for an older root");
    hub.apply(change(1, &[])).unwrap();
    let late = TrustRecord { version: 2, sealed_root_key: b"old".to_vec(), ..TrustRecord::default() };
    assert!(hub.apply(Command::SetTrust { trust: late }).is_err());
    assert_eq!(hub.state.trust().sealed_root_key, b"new");
}

#[test]
fn a_secret_that_was_written_meanwhile_is_not_resealed() {
    let mut hub = group();
    let key = ObjectKey::new(Kind::Secret, "argocd", "a");
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "a", "namespace": "argocd"}});
    let (body, sealed) = (secret.to_string(), Some(b"old".to_vec()));
    let create = Write::Create { key: key.clone(), uid: "u".to_owned(), body, sealed };
    hub.apply(Command::Write { writes: vec![create] }).unwrap();
    let record = |state: &State| (**state.object(&key).unwrap()).clone();
    let before = record(&hub.state);
    let resealed = |revision, uid: &str| {
        let (uid, sealed) = (uid.to_owned(), b"new".to_vec());
        Command::Reseal { secrets: vec![ReencryptedSecret { key: key.clone(), uid, revision, sealed }] }
    };
    hub.apply(resealed(windlass_model::ids::StateRevision(1), "u")).unwrap();
    hub.apply(resealed(before.revision, "another")).unwrap();
    assert_eq!(record(&hub.state), before);
    let revision = hub.state.meta().revision;
    hub.apply(resealed(before.revision, "u")).unwrap();
    assert!(hub.effects.is_empty() && hub.state.meta().revision == revision, "re-encryption is invisible to clients");
    assert_eq!(record(&hub.state).sealed.as_deref(), Some(&b"new"[..]));
}

#[test]
fn keys_survive_a_snapshot_and_are_removed_with_their_hub() {
    let mut hub = group();
    for node in 1..=3 {
        hub.apply(hold(node, &[OLD, NEW])).unwrap();
    }
    hub.apply(change(1, &[])).unwrap();
    let mut records = Vec::new();
    snapshot::write::<snapshot::SnapshotError>(&hub.state, |record| {
        records.push(record);
        Ok(())
    })
    .unwrap();
    let read = snapshot::read(records.iter().map(Vec::as_slice)).unwrap();
    assert_eq!(read.group_key(), hub.state.group_key());
    assert_eq!(read.held_keys(2), hub.state.held_keys(2));
    assert_eq!(snapshot::hash(&read), snapshot::hash(&hub.state));
    hub.apply(Command::RemoveHub { node: 2 }).unwrap();
    assert!(hub.state.held_keys(2).is_none());
    assert!(hub.apply(hold(2, &[NEW])).is_err(), "a removed hub cannot report keys");
}
