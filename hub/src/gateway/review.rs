//! Finds differences between this hub's open sessions and those that the replicated state records. It does no I/O.
//!
//! A crash or a lost command can cause a difference. It is repaired once two consecutive checks have found it:
//!
//! | the state records | session open here | repair |
//! |---|---|---|
//! | a session on this hub | no | Record the disconnection |
//! | no session | yes | Close it, so that the agent reconnects and is recorded |
//! | another hub or a newer agent process | yes | Close it, because it is a dead connection or a cloned agent |
//!
//! Only the leader can tell that another hub is down, so it ends that hub's sessions: see [`stale_of_others`].

use std::collections::{BTreeMap, BTreeSet};

use windlass_hub_core::{State, command::SessionChange};
use windlass_model::ids::Incarnation;

/// The sessions on which this hub and the replicated state disagree. They are repaired if the next check finds them
/// too.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SessionMismatches {
    /// Sessions that the state records for this hub but that are not open.
    stale: BTreeSet<(String, Incarnation)>,
    /// Sessions that are open but that the state does not record for this hub.
    unknown: BTreeSet<(String, Incarnation)>,
}

impl SessionMismatches {
    pub(super) fn find(state: &State, node: u64, held: &BTreeMap<String, Incarnation>) -> Self {
        let stale =
            state.clusters().filter(|(cluster, record)| record.session == Some(node) && !held.contains_key(*cluster));
        let recorded = |cluster: &str, incarnation: Incarnation| {
            state
                .cluster(cluster)
                .is_some_and(|record| record.session == Some(node) && record.incarnation == incarnation)
        };
        let unknown = held.iter().filter(|(cluster, incarnation)| !recorded(cluster, **incarnation));
        Self {
            stale: stale.map(|(cluster, record)| (cluster.clone(), record.incarnation)).collect(),
            unknown: unknown.map(|(cluster, incarnation)| (cluster.clone(), *incarnation)).collect(),
        }
    }

    /// Returns the repairs for differences that the previous check also found: disconnections to record, and clusters
    /// whose sessions to close.
    pub(super) fn confirmed(&self, before: &Self) -> (Vec<SessionChange>, Vec<String>) {
        let stale = self.stale.intersection(&before.stale).cloned();
        let changes = stale.map(|(cluster, incarnation)| SessionChange::Disconnected { cluster, incarnation });
        let unknown = self.unknown.intersection(&before.unknown).map(|(cluster, _)| cluster.clone());
        (changes.collect(), unknown.collect())
    }
}

/// Returns a disconnection for each session that is recorded on one of the unreachable hubs in `gone`, grouped by hub.
pub(super) fn stale_of_others(state: &State, gone: &BTreeSet<u64>) -> BTreeMap<u64, Vec<SessionChange>> {
    let mut changes: BTreeMap<u64, Vec<SessionChange>> = BTreeMap::new();
    if gone.iter().all(|node| state.session_count(*node) == 0) {
        return changes;
    }
    for (cluster, record) in state.clusters() {
        if let Some(node) = record.session.filter(|node| gone.contains(node)) {
            let (cluster, incarnation) = (cluster.clone(), record.incarnation);
            changes.entry(node).or_default().push(SessionChange::Disconnected { cluster, incarnation });
        }
    }
    changes
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use windlass_formats::time::Millis;
    use windlass_hub_core::{Command, ObjectKey, command::Write};
    use windlass_model::{ids::Digest, resource::Kind};

    use super::*;
    use crate::testing;

    /// Returns a state in which clusters `a` and `b` are connected to hub 1, and `c` to hub 2.
    fn state() -> State {
        let mut state = State::default();
        let mut apply = |command| testing::apply(&mut state, Millis::from_secs(1), command);
        let uids = ["1", "2", "3"].map(str::to_owned).to_vec();
        apply(Command::Bootstrap { cluster_id: "c".to_owned(), trust_domain: "t".to_owned(), uids });
        for (name, hub) in [("a", 1), ("b", 1), ("c", 2)] {
            let body = json!({"apiVersion": "windlass.io/v1alpha1", "kind": "Cluster", "metadata": {"name": name}});
            let key = ObjectKey::new(Kind::Cluster, "", name);
            let uid = name.to_owned();
            apply(Command::Write { writes: vec![Write::Create { key, uid, body: body.to_string(), sealed: None }] });
            let hash = Digest::of(name.as_bytes());
            apply(Command::AddToken { hash, cluster: name.to_owned(), expires_at: Millis::from_secs(9) });
            apply(Command::RedeemToken { hash, key: hash, serial: [1; 16] });
            let (cluster, incarnation, serial) = (name.to_owned(), Incarnation(5), [1; 16]);
            apply(Command::Batch {
                hub,
                sessions: vec![SessionChange::Connected { cluster, incarnation, serial }],
                receipts: Vec::new(),
            });
        }
        state
    }

    fn held(clusters: &[(&str, u64)]) -> BTreeMap<String, Incarnation> {
        clusters.iter().map(|(cluster, incarnation)| ((*cluster).to_owned(), Incarnation(*incarnation))).collect()
    }

    #[test]
    fn a_difference_is_repaired_after_two_checks() {
        let state = state();
        // `a` was lost in a restart, `b` has a session from an older agent process, and `c` is recorded on another hub.
        let first = SessionMismatches::find(&state, 1, &held(&[("b", 4), ("c", 5)]));
        assert_eq!(first.confirmed(&SessionMismatches::default()), (Vec::new(), Vec::new()));
        let (changes, unknown) = first.confirmed(&first);
        let (cluster, incarnation) = ("a".to_owned(), Incarnation(5));
        assert_eq!(changes, [SessionChange::Disconnected { cluster, incarnation }]);
        assert_eq!(unknown, ["b", "c"]);
        // The differences disappeared before the second check, so nothing is repaired.
        let second = SessionMismatches::find(&state, 1, &held(&[("a", 5), ("b", 5)]));
        assert_eq!(second.confirmed(&first), (Vec::new(), Vec::new()));
    }

    #[test]
    fn the_leader_ends_the_sessions_of_a_hub_that_is_gone() {
        let state = state();
        assert!(stale_of_others(&state, &BTreeSet::from([3])).is_empty());
        let (cluster, incarnation) = ("c".to_owned(), Incarnation(5));
        let expected = BTreeMap::from([(2, vec![SessionChange::Disconnected { cluster, incarnation }])]);
        assert_eq!(stale_of_others(&state, &BTreeSet::from([2])), expected);
    }
}
