//! Converts the gated Rollouts of state versions 5 and 6, with their quarantines, into ledger records.
//!
//! The conversion runs inside `apply`, so it is frozen like the rest of this module: it evaluates no rollout rule and
//! produces none of the new messages. It accepts every state, because a restore cannot wait for a better moment.

mod holds;
mod members;
mod rollouts;
mod tracks;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde_json::json;
use windlass_formats::json;
use windlass_ledger::{
    Input, Member, Placement, Rollout, RolloutId, ScopeHeader, ScopeId, Stage as NewStage, Track, Version, Wait, Write,
};
use windlass_model::{
    ids::{Digest, NamespacedName},
    resource::Kind,
};
use windlass_protocol::message::BundleRef;

use super::{GatesRecord, LegacyState, Stage};
use crate::{
    apply::Transaction,
    gating::PolicyIndex,
    rollouts::MIGRATED_INPUTS_END,
    state::{AssignmentRecord, ObjectKey, Owner, RolloutRecord, State},
};

/// A gated Rollout in its old form.
#[derive(Clone, Copy)]
struct OldRollout<'a> {
    name: &'a NamespacedName,
    gates: &'a GatesRecord,
    record: &'a RolloutRecord,
}

/// An Application that gets a record in the ledger.
#[derive(Clone, Copy)]
struct Tracked<'a> {
    assignment: &'a AssignmentRecord,
    /// Whether a policy or RollingSync steps still apply to the Application.
    is_governed: bool,
}

/// The old records of one scope.
#[derive(Default)]
struct OldScope<'a> {
    /// The Rollouts, oldest first.
    rollouts: Vec<OldRollout<'a>>,
    applications: BTreeMap<&'a NamespacedName, Tracked<'a>>,
}

/// The new records of one scope.
#[derive(Default)]
struct NewScope {
    /// The number of each rollout, by the name that the old records use for it.
    ids: BTreeMap<NamespacedName, RolloutId>,
    rollouts: BTreeMap<RolloutId, Rollout>,
    members: BTreeMap<RolloutId, BTreeMap<NamespacedName, Member>>,
    tracks: BTreeMap<NamespacedName, Track>,
}

impl Transaction {
    /// Moves all gated Rollouts into the ledger. The state version must not have been raised yet.
    pub(super) fn migrate(&mut self) {
        self.issue_rollbacks();
        let old = self.state.clone();
        let retained: BTreeSet<Digest> = old.bundles().collect();
        for (id, scope) in old_scopes(&old) {
            let new = convert(&old, &retained, &scope);
            for (name, tracked) in &scope.applications {
                if let Some(observation) = tracks::observation(&old, name, tracked.assignment) {
                    self.state.gated_rollouts.observations.insert_mut((*name).clone(), Arc::new(observation));
                }
                self.mark_rules_changed(name);
            }
            new.rollouts.iter().for_each(|(number, rollout)| self.add_status_fields(*number, rollout));
            self.state.gated_rollouts.ledger.store(&id, &new.into_writes());
        }
        self.remove_old_records(&old);
    }

    /// Issues the remaining batches of every rollback, because the ledger has no state for a partly issued one. A paused
    /// rollback only quarantines its change, and later halts.
    fn issue_rollbacks(&mut self) {
        let old = self.state.clone();
        for (name, gates, rollout) in old.gated().filter(|(_, gates, _)| gates.stage == Stage::Returning) {
            // Each batch has at least one member.
            for _ in rollout.members() {
                let next = self.state.gates(name).map_or(0, |gates| gates.next);
                if self.advance(name, rollout.step, next).is_err() {
                    break;
                }
            }
            for member in rollout.members().skip(gates.next).filter(|_| !gates.paused_by.is_empty()) {
                if let Some(record) = old.assignment(&member.application).filter(|_| !old.is_gone(member)) {
                    self.quarantine_failed_change(name, member, record);
                }
            }
        }
    }

    /// Adds the fields by which clients select a rollout. The leader rewrites the status when the rollout next changes.
    fn add_status_fields(&mut self, id: RolloutId, rollout: &Rollout) {
        let Some(key) = rollout.name.clone().map(|name| ObjectKey { kind: Kind::Rollout, name }) else { return };
        let Some(mut value) = self.state.object(&key).map(|record| record.value()) else { return };
        json::set(&mut value, &["status", "number"], json!(id.0));
        let waiting_for = match (&rollout.stage, &rollout.wait) {
            (NewStage::Ended(_) | NewStage::Undoing(_), _) => None,
            (NewStage::Halted(_), _) => Some("Decision"),
            (_, Wait::Approval) => Some("Approval"),
            (_, Wait::Window) => Some("Window"),
            (_, Wait::Checks) => Some("Checks"),
            (_, Wait::Unverified(_)) => Some("Verification"),
            _ => Some("Health"),
        };
        waiting_for.into_iter().for_each(|it| json::set(&mut value, &["status", "waitingFor"], json!(it)));
        self.put(&key, value, None);
    }

    fn remove_old_records(&mut self, old: &State) {
        self.state.legacy = LegacyState::default();
        for name in old.legacy.gates.keys() {
            self.state.rollouts.remove_mut(name);
        }
        for (name, record) in old.assignments.iter().filter(|(_, record)| last_gates(old, record).is_some()) {
            self.state.insert_assignment(name.clone(), AssignmentRecord { rollout: None, ..(**record).clone() });
        }
        for (key, _) in old.quarantined.iter().filter(|(_, held)| held.rollout().is_some()) {
            self.state.quarantined.remove_mut(key);
        }
    }
}

fn convert(state: &State, retained: &BTreeSet<Digest>, scope: &OldScope<'_>) -> NewScope {
    let mut new = NewScope::default();
    let quarantines = holds::quarantines(state, scope);
    holds::add_missing_rollouts(state, scope, &quarantines, &mut new);
    for old in &scope.rollouts {
        let id = new.add_rollout(old.name, rollouts::convert(*old));
        new.members.insert(id, members::convert(state, retained, scope, *old, id));
        rollouts::keep_steps_blocked(state, *old, id, &mut new);
    }
    for (name, tracked) in &scope.applications {
        tracks::add(state, name, tracked.assignment, &mut new);
    }
    holds::add(&quarantines, &mut new);
    new
}

/// Groups the old records by scope.
fn old_scopes(state: &State) -> BTreeMap<ScopeId, OldScope<'_>> {
    let mut scopes: BTreeMap<ScopeId, OldScope<'_>> = BTreeMap::new();
    let mut rollouts: Vec<_> = state.legacy.gates.keys().filter_map(|name| OldRollout::find(state, name)).collect();
    // The replicated clock advances in ticks, so several Rollouts can have the same start time.
    rollouts.sort_by_cached_key(|old| {
        let object = state.object(&ObjectKey { kind: Kind::Rollout, name: old.name.clone() });
        (old.record.created_at, !old.gates.is_finished(), object.map(|object| object.revision))
    });
    rollouts.into_iter().for_each(|old| scopes.entry(old.scope()).or_default().rollouts.push(old));
    let policies = PolicyIndex::of(state);
    for (name, former) in affected_applications(state) {
        let object = state.object(&ObjectKey::application(name)).filter(|object| !object.deleting);
        let assignment = state.assignment(name).filter(|it| object.is_some_and(|object| object.uid == it.uid));
        let owner = policies.of_application(state, name).map(|(owner, _)| ScopeId::from(&owner));
        let is_governed = owner.is_some();
        if let Some((scope, assignment)) = owner.or(former).zip(assignment) {
            scopes.entry(scope).or_default().applications.insert(name, Tracked { assignment, is_governed });
        }
    }
    scopes
}

/// Returns the Applications that the old records refer to, each with the scope that still blocks it, if any. That scope
/// keeps an Application whose policy was removed.
fn affected_applications(state: &State) -> BTreeMap<&NamespacedName, Option<ScopeId>> {
    let deployed = state.assignments.iter().filter(|(_, record)| last_gates(state, record).is_some());
    let mut affected: BTreeMap<_, _> = deployed.map(|(name, _)| (name, None)).collect();
    for ((key, _), held) in &state.quarantined {
        let Some(rollout) = held.rollout() else { continue };
        let own = || ScopeId::from(&Owner::from(key.clone()));
        affected.insert(&key.name, Some(OldRollout::find(state, &rollout).map_or_else(own, OldRollout::scope)));
    }
    affected.extend(state.candidates().map(|(name, owner)| (name, Some(owner.into()))));
    for (name, gates, record) in state.gated() {
        let scope = OldRollout { name, gates, record }.scope();
        affected.extend(record.members().map(|member| (&member.application, Some(scope.clone()))));
    }
    affected
}

/// Returns the gates of the Rollout that last updated an Application.
fn last_gates<'a>(state: &'a State, record: &AssignmentRecord) -> Option<&'a GatesRecord> {
    state.gates(record.rollout.as_ref()?)
}

/// Returns a version without inputs. Earlier state versions applied a new destination at once, so every version of an
/// Application has its current one.
fn version(record: &AssignmentRecord, bundle: BundleRef) -> Version {
    let placement = Placement {
        cluster: record.cluster.clone(),
        namespace: record.namespace.clone(),
        labels: record.policy.namespace_labels.clone(),
        annotations: record.policy.namespace_annotations.clone(),
    };
    Version::new(bundle, placement)
}

/// Returns the input that all members of a rollout share in place of their unknown ones. A failure then rolls back all
/// of them, and one verified member is evidence for the others, as before.
fn common_input(id: RolloutId) -> Input {
    Input(id.0 % MIGRATED_INPUTS_END.0)
}

fn digest(bundle: Option<&BundleRef>) -> Option<Digest> {
    bundle.map(|bundle| bundle.digest)
}

impl<'a> OldRollout<'a> {
    fn find(state: &'a State, name: &NamespacedName) -> Option<Self> {
        let (name, gates) = state.legacy.gates.get_key_value(name)?;
        Some(Self { name, gates, record: state.rollout(name)? })
    }

    fn scope(self) -> ScopeId {
        let spec = &self.record.spec;
        ScopeId { kind: spec.owner_kind.clone(), name: spec.owner.clone(), repository: self.gates.repository.clone() }
    }

    /// Returns whether the outcomes of the members describe a rollback instead of the change.
    fn is_undone(self) -> bool {
        self.gates.is_rolling_back() || self.gates.stage == Stage::RolledBack
    }

    /// Returns whether a step has passed its gates and may update Applications.
    fn has_started(self, step: usize) -> bool {
        let is_waiting = match self.gates.stage {
            Stage::Approval | Stage::Window => true,
            Stage::Releasing => {
                let is_earlier = |name| self.record.step_of(name).is_some_and(|step| step < self.record.step);
                self.gates.next == 0 && self.gates.open.keys().any(is_earlier)
            }
            _ => false,
        };
        step < self.record.step || (step == self.record.step && !is_waiting)
    }
}

impl NewScope {
    fn add_rollout(&mut self, old_name: &NamespacedName, rollout: Rollout) -> RolloutId {
        let id = RolloutId(self.newest().0 + 1);
        self.ids.insert(old_name.clone(), id);
        self.rollouts.insert(id, rollout);
        id
    }

    fn newest(&self) -> RolloutId {
        self.rollouts.last_key_value().map(|(id, _)| *id).unwrap_or_default()
    }

    fn member(&self, id: RolloutId, application: &NamespacedName) -> Option<&Member> {
        self.members.get(&id)?.get(application)
    }

    fn into_writes(self) -> Vec<Write> {
        let mut writes = vec![Write::Header(ScopeHeader { newest: self.newest(), ..ScopeHeader::default() })];
        writes.extend(self.tracks.into_iter().map(|(name, track)| Write::Track(name, Arc::new(track), None)));
        writes.extend(self.rollouts.into_iter().map(|(id, rollout)| Write::Rollout(id, Arc::new(rollout))));
        for (id, members) in self.members {
            writes.extend(members.into_iter().map(|(name, member)| Write::Member(id, name, Arc::new(member))));
        }
        writes
    }
}
