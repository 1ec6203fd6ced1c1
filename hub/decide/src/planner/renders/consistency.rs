//! Decides whether the Applications of a scope are rendered at one state of their inputs.
//!
//! Otherwise a rollout could contain half of a commit, such as a new chart with the old values, or only the
//! Applications that were rendered first. The state need not be the newest one.

use std::collections::{BTreeMap, BTreeSet};

use windlass_formats::time::Millis;
use windlass_hub_core::{
    app_of_apps::DEPTH_MAX,
    gating::PolicyIndex,
    state::{AssignmentRecord, ObjectKey, ObjectRecord, Owner, State},
};
use windlass_model::{
    ids::{Digest, NamespacedName},
    resource::Kind,
    status::SyncStatus,
};
use windlass_rollout::PinnedRevision;

use super::Renders;
use crate::planner::stored_time::if_past;

/// How long a child Application waits for its parent's running sync, whose waves may wait for the child's health.
const PARENT_SYNC_TIMEOUT: Millis = Millis::from_secs(10);

/// The commit or version of each repository and reference that a scope reads.
#[derive(Default)]
struct Commits<'a>(BTreeMap<(&'a str, &'a str), &'a str>);

impl<'a> Commits<'a> {
    /// Adds revisions. Returns whether they agree with the earlier ones.
    fn add(&mut self, revisions: &'a [PinnedRevision]) -> bool {
        revisions
            .iter()
            .all(|pin| *self.0.entry((&pin.repository, &pin.reference)).or_insert(&pin.resolved) == pin.resolved)
    }

    fn agrees_with(&self, revisions: &[PinnedRevision]) -> bool {
        let known = |pin: &PinnedRevision| {
            self.0.get(&(pin.repository.as_str(), pin.reference.as_str())).map(|it| **it == pin.resolved)
        };
        revisions.iter().all(|pin| known(pin).unwrap_or(true))
    }
}

/// An app-of-apps parent, and the kind of the child through which it was found.
type Parent<'a> = (&'a NamespacedName, Kind);

impl Renders {
    /// Returns whether `applications`, their ApplicationSet and their app-of-apps parents have all been planned at the
    /// same commits. `state` may be older or newer than these results.
    #[must_use]
    pub fn is_consistent(&self, state: &State, owner: &Owner, applications: &[NamespacedName]) -> bool {
        let (mut commits, mut parents) = (Commits::default(), BTreeSet::new());
        if let Some(set) =
            state.object(&owner.key).filter(|set| owner.key.kind == Kind::ApplicationSet && !set.deleting)
        {
            if !self.generated_at(state, set).is_some_and(|revisions| commits.add(revisions)) {
                return false;
            }
            parents.extend(set.parent(state.control_namespace()).map(|parent| (parent, Kind::ApplicationSet)));
        }
        // One key is reused, because a scope can have 10,000 Applications.
        let mut key = ObjectKey::new(Kind::Application, "", "");
        for name in applications {
            key.name.namespace.clone_from(&name.namespace);
            key.name.name.clone_from(&name.name);
            let Some(record) = state.object(&key).filter(|record| !record.deleting) else { continue };
            if !self.current(name, record).is_some_and(|known| !known.is_waiting && commits.add(&known.revisions)) {
                return false;
            }
            let is_above =
                |parent: &&NamespacedName| !windlass_hub_core::app_of_apps::is_back_edge(state, parent, &key);
            let parent = record.parent(state.control_namespace()).filter(is_above);
            parents.extend(parent.map(|parent| (parent, Kind::Application)));
        }
        parents.into_iter().all(|parent| !self.has_ancestor_behind(state, parent, &commits))
    }

    /// Returns the revisions that an ApplicationSet's generators read, if `state` has all writes for its current spec.
    fn generated_at(&self, state: &State, set: &ObjectRecord) -> Option<&[PinnedRevision]> {
        let known = self.sets.get(&set.uid)?;
        let is_generated = known.generation == set.generation && known.state_revision <= state.meta().revision;
        (is_generated && !known.is_waiting).then_some(known.revisions.as_slice())
    }

    /// Returns whether a parent or one of its ancestors may be about to change its children for the scope's commits.
    fn has_ancestor_behind<'a>(&self, state: &'a State, mut parent: Parent<'a>, commits: &Commits<'_>) -> bool {
        for _ in 0..DEPTH_MAX {
            let name = parent.0;
            let Some(record) = state.object(&ObjectKey::application(name)).filter(|record| !record.deleting) else {
                return false;
            };
            let set = record.owners.iter().find_map(|uid| state.object(&self.sets.get(uid)?.key));
            let set = set.filter(|set| !set.deleting);
            let is_set_behind =
                set.is_some_and(|set| !self.generated_at(state, set).is_some_and(|at| commits.agrees_with(at)));
            if (is_set_behind || self.is_parent_behind(state, parent, record, commits)) && is_followed(state, name) {
                return true;
            }
            let of_set = || Some((set?.parent(state.control_namespace())?, Kind::ApplicationSet));
            let Some(next) =
                record.parent(state.control_namespace()).map(|next| (next, Kind::Application)).or_else(of_set)
            else {
                break;
            };
            parent = next;
        }
        false
    }

    fn is_parent_behind(
        &self,
        state: &State,
        parent: Parent<'_>,
        record: &ObjectRecord,
        commits: &Commits<'_>,
    ) -> bool {
        let (name, child) = parent;
        let Some(known) = self.current(name, record) else { return true };
        if known.is_waiting || !commits.agrees_with(&known.revisions) {
            return true;
        }
        // The rendered bundle is compared instead of the assignment's target, which `state` may not contain yet.
        let Some(version) = &known.version else { return false };
        let timeout = (child == Kind::Application).then_some(PARENT_SYNC_TIMEOUT);
        !state.assignment(name).is_some_and(|it| has_synced(it, version.bundle.digest, timeout, state.meta().wall))
    }
}

/// Returns whether a parent deploys new commits without a manual sync.
fn is_followed(state: &State, parent: &NamespacedName) -> bool {
    state.assignment(parent).is_some_and(|assignment| assignment.policy.automated.is_some())
        || PolicyIndex::of(state).of_application(state, parent).is_some()
}

/// Returns whether a parent has applied `target`, needs no sync, or has a sync that has ended or exceeded `timeout`.
fn has_synced(parent: &AssignmentRecord, target: Digest, timeout: Option<Millis>, wall: Millis) -> bool {
    let Some(report) = &parent.receipt else { return false };
    let operation = report.operation.as_ref().filter(|operation| operation.bundle == target);
    report.applied == Some(target)
        || (report.target == Some(target) && report.sync == SyncStatus::Synced)
        || operation.is_some_and(|it| {
            it.phase.is_final() || timeout.is_some_and(|limit| has_expired(it.started_at, limit, wall))
        })
}

/// Returns whether a time limit has passed. A start that is further in the future than the limit is from a wrong clock,
/// and delays nothing. The hubs' clocks may differ by less.
fn has_expired(start: Millis, limit: Millis, wall: Millis) -> bool {
    if_past(start, wall.plus(limit)).is_none_or(|start| wall.since(start) >= limit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_in_the_future_does_not_extend_the_timeout_of_a_parent() {
        let wall = Millis::from_secs(1_000);
        let expired =
            [990, 991, 1_002, 1_011, 90_000].map(|it| has_expired(Millis::from_secs(it), PARENT_SYNC_TIMEOUT, wall));
        assert_eq!(expired, [true, false, false, true, true]);
    }
}
