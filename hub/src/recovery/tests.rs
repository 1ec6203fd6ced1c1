//! Tests of recovery codes, and of recoveries that are interrupted at each step.

use std::fs;

use proptest::prelude::*;

use super::{
    swap::{COMMITTED, STAGING},
    *,
};
use crate::{config::Flags, init::init};

proptest! {
    #[test]
    fn a_code_survives_printing(cluster: [u8; 16], node: u64) {
        let code = RecoveryCode { cluster: StoreId::from_bytes(cluster), node };
        prop_assert_eq!(code.to_string().parse::<RecoveryCode>().ok(), Some(code));
    }

    #[test]
    fn a_string_without_a_whole_id_is_not_a_code(text in "\\PC{0,7}(/[0-9]{0,3})?") {
        prop_assert!(text.parse::<RecoveryCode>().is_err());
    }
}

type SwapStep = fn(&Path) -> std::io::Result<()>;

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        if entry.path().is_dir() {
            copy(&entry.path(), &to.join(entry.file_name()));
        } else {
            fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
        }
    }
}

fn config(data: &Path) -> Config {
    Config::load(&Flags { data: Some(data.to_owned()), ..Flags::default() }).unwrap()
}

/// Returns the hub cluster ID in the state, after checking that the store belongs to that hub cluster.
fn cluster_of(data: &Path) -> String {
    let survivor = Survivor::open(&config(data)).unwrap();
    let cluster = survivor.replay().unwrap().state().meta().cluster_id.clone();
    assert_eq!(cluster, survivor.identity.cluster.to_string());
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_recovery_is_undone_or_finished() {
    windlass_transport::install_crypto_provider();
    let folder = tempfile::tempdir().unwrap();
    let (old, new) = (folder.path().join("old"), folder.path().join("new"));
    init(&config(&old)).await.unwrap();
    let code = RecoveryCode::of(Store::peek(&old.join("store")).unwrap().unwrap());
    copy(&old, &new);
    recover(&config(&new)).await.unwrap();
    assert_ne!(cluster_of(&new), cluster_of(&old));

    let steps: [SwapStep; 6] = [
        |data| fs::rename(data.join(STAGING), data.join(COMMITTED)),
        |data| fs::remove_file(data.join("store/STORE")),
        |data| fs::remove_dir_all(data.join("store")),
        |data| fs::remove_dir_all(data.join("snapshots")),
        |data| fs::rename(data.join(COMMITTED).join("snapshots"), data.join("snapshots")),
        |data| fs::rename(data.join(COMMITTED).join("store"), data.join("store")),
    ];
    for taken in 0..=steps.len() {
        let data = folder.path().join(taken.to_string());
        copy(&old, &data);
        for part in ["snapshots", "store"] {
            copy(&new.join(part), &data.join(STAGING).join(part));
        }
        steps.iter().take(taken).for_each(|step| step(&data).unwrap());
        let (expected, source) = if taken == 0 { (CodeMatch::Pending, &old) } else { (CodeMatch::Done, &new) };
        assert_eq!(match_code(&data, code).unwrap(), expected, "after {taken} steps");
        assert_eq!(cluster_of(&data), cluster_of(source), "after {taken} steps");
        assert!(!data.join(STAGING).exists() && !data.join(COMMITTED).exists(), "after {taken} steps");
    }

    // A second recovery must not revive the code of the first.
    recover(&config(&new)).await.unwrap();
    assert_eq!(match_code(&new, code).unwrap(), CodeMatch::Done);
    assert_eq!(match_code(&old, RecoveryCode { node: 2, ..code }).unwrap(), CodeMatch::OtherHub);
}

#[test]
fn the_survivor_counts_towards_a_running_majority() {
    let id = StoreId::from_bytes([1; 16]);
    for (members, others_running, expected) in [(3, 0, false), (3, 1, true), (4, 1, false), (5, 1, false), (5, 2, true)]
    {
        let other = |node| (node, OtherHub { peer: Peer::default(), is_running: node <= others_running });
        let identity = Identity { cluster: id, node: members, store: id };
        let others = (1..members).map(other).collect();
        let survey = Survey { identity, last_write: Millis(0), unconfirmed_entries: 0, others };
        assert_eq!(survey.is_majority_running(), expected, "{others_running} others of {members} members");
        assert_eq!(survey.require_others_lost().is_ok(), others_running == 0);
    }
}
