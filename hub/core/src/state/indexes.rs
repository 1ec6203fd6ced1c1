//! Indexes of the Applications by owner, of tombstones, and of join tokens. Without them, the
//! work for one ApplicationSet, Application or cluster would grow with the size of the whole fleet.
//!
//! All are derived from other records, so snapshots do not contain them.

use std::{collections::BTreeSet, sync::Arc};

use windlass_formats::time::Millis;
use windlass_model::{
    ids::{Digest, NamespacedName},
    resource::Kind,
};

use super::{ClusterRecord, ObjectKey, ObjectRecord, State, TokenRecord};

impl State {
    /// Returns the Applications in `namespace` that name the UID `owner` in their owner references, sorted by name.
    pub fn applications_owned_by<'a>(
        &'a self,
        owner: &'a str,
        namespace: &'a str,
    ) -> impl Iterator<Item = (&'a ObjectKey, &'a Arc<ObjectRecord>)> + 'a {
        let keys = self.owned.range(owner, ObjectKey::new(Kind::Application, namespace, "")..);
        keys.take_while(move |key| key.name.namespace == namespace)
            .filter_map(|key| Some((key, self.objects.get(key)?)))
    }

    /// Returns the clusters whose agents have not completed a deletion, sorted by UID.
    pub fn clusters_with_tombstones(&self) -> impl Iterator<Item = (&String, &Arc<ClusterRecord>)> {
        self.deleting_clusters.keys().filter_map(|uid| Some((uid, self.clusters.get(uid)?)))
    }

    /// Returns the clusters that have a tombstone of an Application with this name, sorted by UID.
    pub fn clusters_deleting<'a>(
        &'a self,
        application: &NamespacedName,
    ) -> impl Iterator<Item = (&'a String, &'a Arc<ClusterRecord>)> + use<'a> {
        let name = application.clone();
        let entries = self.tombstoned.range((name.clone(), String::new())..).map(|(entry, _)| entry);
        let own = entries.take_while(move |(of, _)| *of == name);
        own.filter_map(|(_, uid)| Some((uid, self.clusters.get(uid)?)))
    }

    /// Returns a new record that shares equal labels and owners with its previous revision, or else with the preceding
    /// object. Even one label takes 0.6 KiB, and the Applications of an ApplicationSet often have the same ones.
    pub(crate) fn sharing_metadata(&self, key: &ObjectKey, mut record: ObjectRecord) -> Arc<ObjectRecord> {
        let nearest = self.objects.range(..=key.clone()).next_back();
        if let Some((_, known)) = nearest.filter(|(_, known)| known.labels == record.labels) {
            record.labels = Arc::clone(&known.labels);
        }
        if let Some((_, known)) = nearest.filter(|(_, known)| known.owners == record.owners) {
            record.owners = Arc::clone(&known.owners);
        }
        Arc::new(record)
    }

    /// Inserts an object from a snapshot.
    pub(crate) fn load_object(&mut self, key: ObjectKey, record: Arc<ObjectRecord>) {
        let record = self.sharing_metadata(&key, Arc::unwrap_or_clone(record));
        self.insert_object(key, record);
    }

    pub(crate) fn insert_object(&mut self, key: ObjectKey, record: Arc<ObjectRecord>) {
        let is_indexed = |known: &Arc<ObjectRecord>| known.owners == record.owners && known.deleting == record.deleting;
        if key.kind != Kind::Application || self.objects.get(&key).is_some_and(is_indexed) {
            self.objects.insert_mut(key, record);
            return;
        }
        self.remove_object(&key);
        for owner in &*record.owners {
            self.owned.insert(owner, key.clone());
        }
        self.objects.insert_mut(key.clone(), record);
        self.index_unassigned(&key.name);
    }

    pub(crate) fn remove_object(&mut self, key: &ObjectKey) {
        for owner in self.objects.get(key).into_iter().flat_map(|known| &*known.owners) {
            self.owned.remove(owner, key);
        }
        if self.objects.remove_mut(key) && key.kind == Kind::Application {
            self.index_unassigned(&key.name);
        }
    }

    pub(crate) fn insert_cluster(&mut self, uid: String, record: ClusterRecord) {
        self.count_session(&uid, record.session);
        self.index_tombstones(&uid, &record);
        if record.tombstones.is_empty() {
            self.deleting_clusters.remove_mut(&uid);
        } else {
            self.deleting_clusters.insert_mut(uid.clone(), Arc::new(()));
        }
        self.clusters.insert_mut(uid, Arc::new(record));
    }

    /// Updates the index of tombstones before `record` replaces that of the cluster with this UID.
    fn index_tombstones(&mut self, uid: &str, record: &ClusterRecord) {
        let known = self.clusters.get(uid).cloned();
        if known.as_ref().map_or(record.tombstones.is_empty(), |known| known.tombstones == record.tombstones) {
            return;
        }
        let old: BTreeSet<_> = known.iter().flat_map(|it| it.tombstones.values()).map(|it| &it.application).collect();
        let new: BTreeSet<_> = record.tombstones.values().map(|it| &it.application).collect();
        for name in old.difference(&new) {
            self.tombstoned.remove_mut(&((*name).clone(), uid.to_owned()));
        }
        for name in new.difference(&old) {
            self.tombstoned.insert_mut(((*name).clone(), uid.to_owned()), Arc::new(()));
        }
    }

    /// Returns the number of clusters whose session is recorded on a hub.
    #[must_use]
    pub fn session_count(&self, node: u64) -> usize {
        self.session_counts.get(&node).map_or(0, |count| **count)
    }

    fn count_session(&mut self, uid: &str, new: Option<u64>) {
        let old = self.clusters.get(uid).and_then(|known| known.session);
        for (node, change) in [(old, -1), (new, 1)] {
            let Some(node) = node.filter(|_| old != new) else { continue };
            match self.session_count(node).saturating_add_signed(change) {
                0 => _ = self.session_counts.remove_mut(&node),
                count => self.session_counts.insert_mut(node, Arc::new(count)),
            }
        }
    }

    pub(crate) fn remove_cluster(&mut self, uid: &str) {
        self.count_session(uid, None);
        self.index_tombstones(uid, &ClusterRecord::default());
        self.deleting_clusters.remove_mut(uid);
        self.clusters.remove_mut(uid);
    }

    /// Returns the hashes of the join tokens of the cluster with this UID.
    pub(crate) fn tokens_of(&self, cluster: &str) -> Vec<Digest> {
        let all = (cluster.to_owned(), Digest([0; 32]))..=(cluster.to_owned(), Digest([u8::MAX; 32]));
        self.tokens_by_cluster.range(all).map(|((_, hash), _)| *hash).collect()
    }

    /// Returns the join tokens of all clusters.
    pub fn join_tokens(&self) -> impl Iterator<Item = &TokenRecord> {
        self.tokens.values().map(|record| &**record)
    }

    /// Removes the join tokens of all clusters. Only a restore may call this, on a state that no hub serves yet.
    pub fn revoke_join_tokens(&mut self) {
        for hash in self.tokens.clone().keys() {
            self.remove_token(hash);
        }
    }

    pub(crate) fn insert_token(&mut self, hash: Digest, record: TokenRecord) {
        self.remove_token(&hash);
        self.tokens_by_cluster.insert_mut((record.cluster.clone(), hash), Arc::new(()));
        self.tokens_by_expiry.insert_mut((record.expires_at, hash), Arc::new(()));
        self.tokens.insert_mut(hash, Arc::new(record));
    }

    pub(crate) fn remove_token(&mut self, hash: &Digest) {
        let Some(known) = self.tokens.get(hash) else { return };
        self.tokens_by_cluster.remove_mut(&(known.cluster.clone(), *hash));
        self.tokens_by_expiry.remove_mut(&(known.expires_at, *hash));
        self.tokens.remove_mut(hash);
    }

    /// Removes the join tokens that expired before the wall-clock time `now`.
    pub(crate) fn remove_expired_tokens(&mut self, now: Millis) {
        for (_, hash) in self.tokens_by_expiry.clone().keys().take_while(|(expiry, _)| *expiry < now) {
            self.remove_token(hash);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;
    use windlass_model::ids::Generation;
    use windlass_protocol::message::{Cascade, Tombstone};

    use super::*;

    const NAMES: [&str; 3] = ["a", "ab", "b"];

    fn name() -> impl Strategy<Value = &'static str> {
        proptest::sample::select(&NAMES[..])
    }

    proptest! {
        #[test]
        fn a_record_keeps_its_labels_and_owners_and_shares_equal_ones(
            writes in proptest::collection::vec((name(), name(), name()), 1..20),
        ) {
            let mut state = State::default();
            for (name, tier, owner) in writes {
                let key = ObjectKey::new(Kind::Application, "argocd", name);
                let labels = Arc::new([("tier".to_owned(), tier.to_owned())].into());
                let record = ObjectRecord { labels, owners: [owner.to_owned()].into(), ..ObjectRecord::unstored(&json!({})) };
                let stored = state.sharing_metadata(&key, record.clone());
                prop_assert_eq!(&*stored, &record);
                if let Some((_, nearest)) = state.all_objects().take_while(|(other, _)| **other <= key).last() {
                    prop_assert_eq!(Arc::ptr_eq(&nearest.labels, &stored.labels), nearest.labels == record.labels);
                    prop_assert_eq!(Arc::ptr_eq(&nearest.owners, &stored.owners), nearest.owners == record.owners);
                }
                state.insert_object(key, stored);
            }
        }

        #[test]
        fn the_owner_index_agrees_with_a_scan(writes in proptest::collection::vec(
            (any::<bool>(), name(), name(), proptest::option::of(proptest::collection::vec(name(), 0..3))), 1..40,
        )) {
            let mut state = State::default();
            for (is_application, namespace, name, owners) in writes {
                let key = ObjectKey::new(if is_application { Kind::Application } else { Kind::Secret }, namespace, name);
                if let Some(owners) = owners {
                    let owners = owners.into_iter().map(str::to_owned).collect();
                    state.insert_object(key, Arc::new(ObjectRecord { owners, ..ObjectRecord::unstored(&json!({})) }));
                } else {
                    state.remove_object(&key);
                }
                for (owner, namespace) in NAMES.into_iter().flat_map(|owner| NAMES.map(|namespace| (owner, namespace))) {
                    let all = state.objects(Kind::Application, Some(namespace));
                    let scanned = all.filter(|(_, record)| record.owners.iter().any(|uid| uid == owner));
                    prop_assert!(state.applications_owned_by(owner, namespace).eq(scanned));
                }
                prop_assert!(NAMES.iter().flat_map(|it| state.owned.members(it)).all(|key| state.object(key).is_some()));
            }
        }

        #[test]
        fn the_token_indexes_agree_with_a_scan(steps in proptest::collection::vec(
            (0..3, proptest::sample::select(&[0, 1, 2, u8::MAX][..]), name(), 0..4_u64), 1..40,
        )) {
            let (mut state, mut expected) = (State::default(), std::collections::BTreeMap::new());
            for (action, byte, cluster, time) in steps {
                let (hash, time) = (Digest([byte; 32]), Millis(time));
                match action {
                    0 => {
                        state.insert_token(hash, TokenRecord { cluster: cluster.to_owned(), expires_at: time, redeemed_by: None });
                        expected.insert(hash, (cluster, time));
                    }
                    1 => {
                        state.remove_token(&hash);
                        expected.remove(&hash);
                    }
                    _ => {
                        state.remove_expired_tokens(time);
                        expected.retain(|_, (_, expiry)| *expiry >= time);
                    }
                }
                prop_assert!(state.tokens.keys().eq(expected.keys()));
                for cluster in NAMES {
                    let own: Vec<_> = expected.iter().filter(|(_, it)| it.0 == cluster).map(|(hash, _)| *hash).collect();
                    prop_assert_eq!(state.tokens_of(cluster), own);
                }
            }
        }

        #[test]
        fn the_session_counts_agree_with_a_scan(writes in proptest::collection::vec(
            (name(), proptest::option::of(proptest::option::of(0..3_u64))), 1..20,
        )) {
            let mut state = State::default();
            for (uid, session) in writes {
                match session {
                    Some(session) => state.insert_cluster(uid.to_owned(), ClusterRecord { session, ..ClusterRecord::default() }),
                    None => state.remove_cluster(uid),
                }
                for node in 0..3 {
                    let scanned = state.clusters().filter(|(_, record)| record.session == Some(node));
                    prop_assert_eq!(state.session_count(node), scanned.count());
                }
            }
        }

        #[test]
        fn the_tombstone_index_agrees_with_a_scan(writes in proptest::collection::vec(
            (name(), proptest::option::of(proptest::collection::vec(name(), 0..4))), 1..20,
        )) {
            let mut state = State::default();
            for (uid, deleted) in writes {
                if let Some(deleted) = deleted {
                    let tombstone = |name: &str| {
                        Tombstone { application: NamespacedName::new("argocd", name), uid: name.to_owned(), cascade: Cascade::Orphan }
                    };
                    let tombstones = (0..).map(Generation).zip(deleted.into_iter().map(tombstone)).collect();
                    state.insert_cluster(uid.to_owned(), ClusterRecord { tombstones, ..ClusterRecord::default() });
                } else {
                    state.remove_cluster(uid);
                }
                let scanned = state.clusters().filter(|(_, record)| !record.tombstones.is_empty());
                prop_assert!(state.deleting_clusters.keys().eq(scanned.map(|(uid, _)| uid)));
                for name in NAMES.map(|name| NamespacedName::new("argocd", name)) {
                    let scanned = state.clusters().filter(|(_, record)| record.tombstones.values().any(|it| it.application == name));
                    prop_assert!(state.clusters_deleting(&name).eq(scanned));
                }
            }
        }
    }
}
