//! Access to the private parts of the state, for tests in other crates. Product code must not enable this feature,
//! because only commands may change the state.

use windlass_formats::time::Millis;
use windlass_model::{
    ids::{Digest, NamespacedName, RequestId},
    resource::Decision,
    windows::Calendar,
};

use crate::{
    apply::Transaction,
    command::{Command, Repetition, RepetitionResult},
    fleet_tokens::{ClusterRequest, FleetRecord},
    gating::{Opening, PolicyIndex},
    legacy::{self, CheckedRecord, GatesRecord},
    rollouts::{PendingTransition, ScopeId, TransitionPart},
    state::{
        AssignmentRecord, Hashes, HubTokenRecord, Map, Meta, ObjectKey, Owner, QuarantineRecord, RenderingRecord,
        RequestRecord, State,
    },
};

/// The records that the product never reads as a whole.
#[derive(Debug)]
pub struct Internals<'a> {
    pub gates: &'a Map<NamespacedName, GatesRecord>,
    pub candidates: &'a Map<NamespacedName, Owner>,
    pub checked: &'a Map<(NamespacedName, NamespacedName), CheckedRecord>,
    pub quarantined: &'a Map<(ObjectKey, Digest), QuarantineRecord>,
    pub renderings: &'a Map<NamespacedName, RenderingRecord>,
    pub requests: &'a Map<RequestId, RequestRecord>,
    pub hub_tokens: &'a Map<Digest, HubTokenRecord>,
    pub transition_parts: &'a Map<(ScopeId, u32), TransitionPart>,
    pub pending_transitions: &'a Map<ScopeId, PendingTransition>,
    pub removed_names: &'a Map<String, Millis>,
    pub cluster_requests: &'a Map<Digest, ClusterRequest>,
    pub hashes: &'a Hashes,
}

impl State {
    #[must_use]
    pub fn internals(&self) -> Internals<'_> {
        Internals {
            gates: &self.legacy.gates,
            candidates: &self.legacy.candidates,
            checked: &self.legacy.checked,
            quarantined: &self.quarantined,
            renderings: &self.renderings,
            requests: &self.requests,
            hub_tokens: &self.hub_tokens,
            transition_parts: &self.gated_rollouts.parts,
            pending_transitions: &self.gated_rollouts.pending,
            removed_names: &self.fleet.removed_names,
            cluster_requests: &self.fleet.requests,
            hashes: &self.hashes,
        }
    }

    pub const fn meta_mut(&mut self) -> &mut Meta {
        &mut self.meta
    }

    pub fn force_assignment(&mut self, application: NamespacedName, record: AssignmentRecord) {
        self.insert_assignment(application, record);
    }

    pub fn force_fleet_record(&mut self, record: FleetRecord) {
        self.fleet.load(record);
    }

    pub fn fleet_records(&self) -> impl Iterator<Item = FleetRecord> {
        self.fleet.records()
    }

    /// Adds `count` pause decisions by `user` to the audit log, for the first gated Rollout of state version 5 or 6.
    pub fn force_decisions(&mut self, count: usize, user: &str, now: Millis) {
        let mut transaction = Transaction::new(self, now);
        if let Some((name, gates)) = self.legacy.gates.first() {
            (0..count).for_each(|_| transaction.record(name, gates, ("pause", user), String::new()));
        }
        *self = transaction.state;
    }
}

/// The leader of state versions 5 and 6, with which tests build the states that a raise converts.
impl State {
    /// Returns whether gated Rollouts are in the form that a raise converts.
    #[must_use]
    pub const fn has_unconverted_rollouts(&self) -> bool {
        self.has_legacy_rollouts()
    }

    /// Returns the next command for such Rollouts. A new one gets `name`. `compare` is called with the deployed, the failed
    /// and the new bundle.
    pub fn next_unconverted_command(
        &self,
        name: &NamespacedName,
        calendar: &dyn Calendar,
        compare: impl Fn(Option<Digest>, Digest, Digest) -> Repetition,
    ) -> Option<Command> {
        for (name, gates, record) in self.gated() {
            let (rollout, step) = (name.clone(), u32::try_from(record.step).ok()?);
            if gates.available_slots(record) > 0 {
                return Some(Command::Advance { rollout, step, next: u32::try_from(gates.next).ok()? });
            }
            if gates.needs_calendar(self.meta.wall) {
                let opening = Opening::of(gates.rule(record.step)?.window.as_ref()?, calendar, self.meta.wall);
                return Some(Command::Opening { rollout, step, opening });
            }
        }
        if let Some(((key, candidate), held)) = self.quarantined.iter().find(|(_, held)| held.is_uncompared) {
            let deployed = self.assignment(&key.name)?.released.as_ref().map(|bundle| bundle.digest);
            let repetition = compare(deployed, held.repeats.as_ref()?.digest, *candidate);
            let result = RepetitionResult { application: key.name.clone(), candidate: *candidate, repetition };
            return Some(Command::Compared { compared: vec![result] });
        }
        let policies = PolicyIndex::of(self);
        self.candidates().find_map(|(_, owner)| {
            let startable = self.startable(owner);
            policies.policy_for(self, startable.applications.first()?).ok()?;
            policies.added(self, &startable.applications).ok()?;
            let (owner, rollout, taken) = (owner.clone(), name.clone(), startable.digest(self));
            Some(Command::Begin { owner, rollout, rollout_uid: name.name.clone(), taken })
        })
    }

    /// Returns the bundle to which such a Rollout can roll an Application back.
    #[must_use]
    pub fn unconverted_rollback_target(&self, application: &NamespacedName) -> Option<Digest> {
        legacy::rollback_target(self, &self.assignment(application)?.cluster, application)
    }

    /// Returns the reason for which such a Rollout refuses a decision.
    #[must_use]
    pub fn unconverted_refusal(&self, rollout: &NamespacedName, decision: Decision) -> Option<String> {
        self.refusal(rollout, decision)
    }
}
