//! Tests of encryption at rest with a single operator key and across a key rotation.

use windlass_formats::time::Millis;
use windlass_hub_core::{
    Command, Envelope,
    command::{ENVELOPE_BYTES_MAX, HubAnnouncement},
    state::{LoadedKeys, TrustRecord},
};
use windlass_model::ids::RequestId;
use windlass_protocol::codec;
use windlass_raft::Replicated as _;

use super::*;
use crate::trust::change_key;

const OLD: &str = "0101010101010101010101010101010101010101010101010101010101010101";
const NEW: &str = "0202020202020202020202020202020202020202020202020202020202020202";

/// Returns the state of a single-hub cluster whose root key is encrypted with `sealer`.
fn group(sealer: &Sealer) -> Arc<LiveState> {
    let live = Arc::new(LiveState::default());
    let uids = (0..3).map(|number| number.to_string()).collect();
    apply(&live, Command::Bootstrap { cluster_id: "c".to_owned(), trust_domain: "t".to_owned(), uids });
    apply(&live, Command::RaiseVersion { version: windlass_hub_core::STATE_VERSION });
    let text = String::new;
    let hub = HubAnnouncement {
        name: text(),
        address: text(),
        agents: Vec::new(),
        software: text(),
        state_version: windlass_hub_core::STATE_VERSION,
    };
    apply(&live, Command::AnnounceHub { node: 1, store: [1; 16], key: Digest([1; 32]), hub });
    let sealed_root_key = sealer.seal(b"root.key.sealed", b"root").unwrap();
    apply(&live, Command::SetTrust { trust: TrustRecord { version: 1, sealed_root_key, ..TrustRecord::default() } });
    live
}

fn apply(live: &LiveState, command: Command) {
    let applied = live.state().meta().applied;
    let envelope = Envelope {
        request: RequestId(u128::from(applied).to_be_bytes()),
        subject: "hub".to_owned(),
        source: "test".to_owned(),
        proposed_at: Millis::from_secs(1_000),
        preconditions: Vec::new(),
        command,
    };
    let answer = live.apply(applied, 1, &codec::to_bytes(&envelope, ENVELOPE_BYTES_MAX).unwrap());
    crate::live::decode_reply(&answer).unwrap().unwrap();
}

#[test]
fn digests_and_template_seeds_survive_a_key_rotation() {
    let old = Sealer::parse(OLD).unwrap();
    let (name, templates, id) = (old.name(b"x").unwrap(), old.templates().unwrap(), old.key_id().unwrap());
    let (live, sealed) = (group(&old), old.seal(b"a", b"content").unwrap());

    let both = Sealer::parse(&format!("{OLD}\n{NEW}\n")).unwrap();
    both.follow(Arc::clone(&live));
    assert_eq!(both.key_id().unwrap(), id, "the hub cluster must still use its first key");
    let new = both.keys_in_file()[1];
    apply(&live, Command::ReportKeys { node: 1, keys: LoadedKeys { held: both.keys_in_file(), disk: id } });
    let change = |names| change_key(live.state().trust(), &both, (new, names), Vec::new()).unwrap();
    apply(&live, Command::ChangeKey { change: Box::new(change(DerivedKeyPolicy::Stay).unwrap()) });
    assert_eq!(change(DerivedKeyPolicy::Stay), None, "done already");

    assert_eq!((both.key_id().unwrap(), both.name(b"x").unwrap()), (new, name));
    let fresh = both.seal(b"a", b"fresh").unwrap();
    assert!(
        matches!(old.open(b"a", &fresh), Err(SealError::WrongKey { .. })),
        "the old key must not decrypt new values"
    );
    assert_eq!(both.open(b"a", &sealed).unwrap(), b"content", "values encrypted with the old key must stay readable");
    let resealed = both.reseal(new, b"a", &sealed).unwrap();

    let only = Sealer::parse(NEW).unwrap();
    assert_ne!(only.name(b"x").unwrap(), name, "a new hub cluster with this key computes different digests");
    only.follow(Arc::clone(&live));
    assert_eq!((only.name(b"x").unwrap(), only.templates().unwrap()), (name, templates));
    assert_eq!(only.open(b"a", &resealed).unwrap(), b"content");
    let root = live.state().trust().sealed_root_key.clone();
    assert_eq!(only.open(b"root.key.sealed", &root).unwrap(), b"root");

    old.follow(Arc::clone(&live));
    let error = old.seal(b"a", b"x").unwrap_err().to_string();
    assert!(error.contains(&new.to_string()) && error.contains("operator_key_file"), "{error}");
    old.reload(&format!("{OLD}\n{NEW}")).unwrap();
    assert_eq!(old.name(b"x").unwrap(), name, "reloading the key file must be enough, without a restart");

    apply(&live, Command::ChangeKey { change: Box::new(change(DerivedKeyPolicy::Renewed).unwrap()) });
    assert_eq!(change(DerivedKeyPolicy::Renewed), None, "done already");
    let fresh = Sealer::parse(NEW).unwrap();
    assert_eq!(
        (both.name(b"x"), both.templates()),
        (fresh.name(b"x"), fresh.templates()),
        "rotating a compromised key must replace the derived keys"
    );
}

#[test]
fn a_file_of_keys_is_checked_line_by_line() {
    for (text, words) in
        [("", "0 keys"), ("xyz", "line 1"), (&format!("{OLD}\n\nff"), "line 3"), (&format!("{OLD}\n{OLD}"), "twice")]
    {
        let error = Sealer::parse(text).unwrap_err().to_string();
        assert!(error.contains(words), "{text:?}: {error}");
    }
    let sealer = Sealer::parse(OLD).unwrap();
    assert!(sealer.reload("half a li").is_err());
    assert_eq!(sealer.keys_in_file().len(), 1, "a partly written key file must not change the keys");
    sealer.reload(NEW).unwrap();
    assert_eq!(sealer.keys_in_file(), Sealer::parse(NEW).unwrap().keys_in_file());
    let sealed = Sealer::parse(OLD).unwrap().seal(b"a", b"x").unwrap();
    assert_eq!(
        sealer.open(b"a", &sealed).unwrap(),
        b"x",
        "a key that was removed from the file must stay usable until a restart"
    );
}

#[test]
fn the_last_applied_annotation_is_encrypted_with_the_data() {
    let sealer = Sealer::new(&[7; 32]).unwrap();
    let mut secret = json!({"metadata": {"name": "a", "namespace": "b", "annotations": {"x": "y"}},
        "stringData": {"password": "hunter2"}});
    json::set(&mut secret, LAST_APPLIED, json!("{\"stringData\":{\"password\":\"hunter2\"}}"));
    let given = secret.clone();
    let sealed = sealer.split_secret(&mut secret).unwrap();
    assert!(!secret.to_string().contains("hunter2"), "{secret}");
    sealer.join_secret(&mut secret, &sealed).unwrap();
    assert_eq!(json::at(&secret, LAST_APPLIED), json::at(&given, LAST_APPLIED));
    assert_eq!(secret["data"], json!({"password": "aHVudGVyMg=="}));
}

#[test]
fn decryption_needs_the_same_key_and_context() {
    let sealer = Sealer::new(&[7; 32]).unwrap();
    let sealed = sealer.seal(b"a", b"content").unwrap();
    assert!(!sealed.windows(7).any(|part| part == b"content"));
    assert_eq!(sealer.open(b"a", &sealed).unwrap(), b"content");
    assert_eq!(sealer.open(b"b", &sealed), Err(SealError::Damaged));
    let mut flipped = sealed.clone();
    *flipped.last_mut().unwrap() ^= 1;
    assert_eq!(sealer.open(b"a", &flipped), Err(SealError::Damaged));
    let other = Sealer::new(&[8; 32]).unwrap();
    assert!(matches!(other.open(b"a", &sealed), Err(SealError::WrongKey { .. })));
    assert!(!format!("{sealer:?}").contains('7'.to_string().repeat(8).as_str()));
}

#[test]
fn secrets_are_split_and_joined() {
    let sealer = Sealer::new(&[7; 32]).unwrap();
    let mut secret = json!({
        "metadata": {"name": "s", "namespace": "n"}, "data": {"a": "eA=="}, "stringData": {"b": "y"},
    });
    let sealed = sealer.split_secret(&mut secret).unwrap();
    assert_eq!(secret, json!({"metadata": {"name": "s", "namespace": "n"}}));
    sealer.join_secret(&mut secret, &sealed).unwrap();
    assert_eq!(secret["data"], json!({"a": "eA==", "b": "eQ=="}));
    let mut bad = json!({"metadata": {"name": "s"}, "data": {"a": "§"}});
    assert!(sealer.split_secret(&mut bad).unwrap_err().to_string().contains("data.a"));
}
