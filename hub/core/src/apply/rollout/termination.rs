//! Takes back the release of a requested sync that is terminated before its agent has begun it.

use std::sync::Arc;

use windlass_model::ids::NamespacedName;

use crate::{
    apply::Transaction,
    feature::Feature,
    rollouts::placement,
    state::{AssignmentRecord, Displaced, ObjectKey},
};

impl Transaction {
    /// Returns what a sync would replace in an assignment. Requests that follow each other unseen all replace the same state.
    pub(in crate::apply) fn displaced_by_sync(
        &self,
        application: &NamespacedName,
        record: &AssignmentRecord,
    ) -> Option<Displaced> {
        if let Some(earlier) = unstarted(record) {
            return Some(earlier.clone());
        }
        let target = record.target.as_ref().filter(|_| self.state.has(Feature::UnstartedReleases))?.digest;
        let quarantine = self.state.quarantine(&ObjectKey::application(application), &target).cloned();
        Some(Displaced { ordinal: record.ordinal, released: record.released.clone()?, target: (target, quarantine) })
    }

    /// Records `displaced` in an assignment to which a sync has just been applied. A move to another destination is final.
    pub(in crate::apply) fn note_displaced(
        before: &AssignmentRecord,
        record: &mut AssignmentRecord,
        displaced: Option<Displaced>,
    ) {
        let is_released = record.ordinal != before.ordinal || unstarted(before).is_some();
        record.displaced = match displaced {
            Some(it) if is_released && placement(before) == placement(record) => {
                Some(Box::new(Displaced { ordinal: record.ordinal, ..it }))
            }
            Some(_) | None => None,
        };
    }

    pub(in crate::apply) fn withdraw_sync(&mut self, application: &NamespacedName, record: &mut AssignmentRecord) {
        let displaced = unstarted(record).cloned();
        record.displaced = None;
        let Some(Displaced { released, target: (target, quarantine), .. }) = displaced else { return };
        let current = record.target.as_ref().map(|bundle| bundle.digest);
        // The hubs keep only the bundles that something refers to.
        if ![current, record.receipt.as_ref().and_then(|receipt| receipt.applied)].contains(&Some(released.digest)) {
            return;
        }
        let key = (ObjectKey::application(application), target);
        match quarantine.filter(|_| current == Some(target)) {
            Some(quarantine) => self.state.quarantined.insert_mut(key, Arc::new(quarantine)),
            None => drop(self.state.quarantined.remove_mut(&key)),
        }
        self.note_site_sync(application, record, released.digest, false);
        self.release_bundle(application, record, released, None);
    }
}

/// Returns the record of a requested sync whose release is the current one, and which the agent has not reported.
fn unstarted(record: &AssignmentRecord) -> Option<&Displaced> {
    let request = record.operation.as_ref().filter(|operation| !operation.terminate)?;
    let reported = record.receipt.as_ref().and_then(|receipt| receipt.operation.as_ref()?.id);
    record.displaced.as_deref().filter(|displaced| displaced.ordinal == record.ordinal && reported != Some(request.id))
}
