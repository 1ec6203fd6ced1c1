//! The bundles that were rolled back at the hub, and that an air-gapped site must therefore not restore.
//!
//! A quarantine ends with the next commit, often before an export leaves. A withdrawal lasts until the hub deploys the
//! bundle again.

use std::collections::BTreeSet;

use windlass_model::ids::{Digest, NamespacedName};

use super::SiteDelivery;
use crate::{ObjectKey, State, state::AssignmentRecord};

/// The maximum number of withdrawn bundles of one Application.
const WITHDRAWN_MAX: usize = 8;

impl SiteDelivery {
    /// Adds a withdrawn bundle. At the limit, the oldest one that the site is not known to have is forgotten.
    fn withdraw(&mut self, name: &NamespacedName, record: &AssignmentRecord, digest: Digest) {
        let mut listed = self.withdrawn.remove(&name.to_string()).unwrap_or_default();
        if !listed.contains(&digest) {
            if listed.len() >= WITHDRAWN_MAX {
                let is_at_site = |it: &Digest| reported(record) == Some(*it) || self.is_in_transit(name, *it);
                listed.remove(listed.iter().position(|it| !is_at_site(it)).unwrap_or_default());
            }
            listed.push(digest);
        }
        self.withdrawn.insert(name.to_string(), listed);
    }

    fn reinstate(&mut self, name: &NamespacedName, digest: Digest) {
        if let Some(listed) = self.withdrawn.get_mut(&name.to_string()) {
            listed.retain(|it| *it != digest);
        }
    }

    /// Records a user's full sync of `chosen`. A rollback withdraws the bundles that it replaces.
    pub(crate) fn note_sync(
        &mut self,
        name: &NamespacedName,
        record: &AssignmentRecord,
        chosen: Digest,
        is_rollback: bool,
    ) {
        let replaced = record.released.as_ref().map(|bundle| bundle.digest).into_iter().chain(reported(record));
        for digest in replaced.filter(|_| is_rollback) {
            self.withdraw(name, record, digest);
        }
        self.reinstate(name, chosen);
    }

    /// Follows the quarantines and releases of the cluster with this UID, and forgets its former Applications.
    pub(super) fn follow_withdrawals(&mut self, state: &State, cluster: &str) {
        for (name, record) in state.assignments_of(cluster) {
            let [target, released] = [&record.target, &record.released].map(|it| it.as_ref().map(|it| it.digest));
            if let Some(target) = target.filter(|it| Some(*it) != released && state.is_rejected(name, *it)) {
                self.withdraw(name, record, target);
            }
            // Without automated sync, the rolled-back bundle stays released, and only an operation deploys it.
            let requested =
                record.operation.as_ref().filter(|it| it.resources.is_empty() && !it.dry_run && !it.terminate);
            let deployed = requested.map(|operation| operation.bundle.as_ref().map(|it| it.digest).or(released));
            for digest in deployed.flatten().into_iter().chain(released.filter(|_| record.policy.automated.is_some())) {
                self.reinstate(name, digest);
            }
        }
        let assigned: BTreeSet<String> = state.assignments_of(cluster).map(|(name, _)| name.to_string()).collect();
        self.withdrawn.retain(|name, listed| !listed.is_empty() && assigned.contains(name));
        self.running.retain(|name, _| assigned.contains(name));
    }
}

/// Returns the bundle that the site last reported as applied.
fn reported(record: &AssignmentRecord) -> Option<Digest> {
    record.receipt.as_ref()?.applied
}

impl State {
    /// Returns whether a quarantine or a failed rollout blocks a bundle of an Application.
    pub(super) fn is_rejected(&self, name: &NamespacedName, digest: Digest) -> bool {
        let is_blocked = self.ledger().track(name).is_some_and(|(_, _, track)| {
            track.block.is_some() && track.target.as_ref().is_some_and(|target| target.bundle.digest == digest)
        });
        is_blocked || self.quarantine(&ObjectKey::application(name), &digest).is_some()
    }

    /// Returns the withdrawn bundles of an Application on the cluster with this UID.
    #[must_use]
    pub fn withdrawn_bundles(&self, cluster: &str, name: &NamespacedName) -> &[Digest] {
        let listed = self.site_delivery(cluster).and_then(|record| record.withdrawn.get(&name.to_string()));
        listed.map(Vec::as_slice).unwrap_or_default()
    }
}
