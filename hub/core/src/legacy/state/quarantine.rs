//! Reads the quarantine records that a Rollout created when it was rolled back or aborted.

use windlass_model::ids::{Digest, NamespacedName};
use windlass_protocol::message::BundleRef;

use crate::{
    legacy::GatesRecord,
    state::{ObjectKey, QuarantineRecord, State},
};

/// The prefix of a quarantine record's `by` field when a Rollout, not a user, created the record.
pub(super) const BY_ROLLOUT: &str = "rollout ";

impl QuarantineRecord {
    /// Returns the bundle that a Rollout rolled back, if that is the cause of the quarantine. `candidate` is the
    /// quarantined bundle.
    pub(crate) fn failed<'a>(&'a self, candidate: &'a BundleRef) -> Option<&'a BundleRef> {
        (self.rollout().is_some() && !self.is_left_out).then(|| self.repeats.as_ref().unwrap_or(candidate))
    }

    /// Returns whether a Rollout rolled back exactly this bundle.
    pub(crate) fn is_failure(&self) -> bool {
        self.by.starts_with(BY_ROLLOUT) && !self.is_left_out && self.repeats.is_none()
    }

    /// Returns the Rollout whose rollback or abort caused the quarantine, or `None` after a manual rollback.
    #[must_use]
    pub fn rollout(&self) -> Option<NamespacedName> {
        let (namespace, name) = self.by.strip_prefix(BY_ROLLOUT)?.split_once('/')?;
        Some(NamespacedName::new(namespace, name))
    }
}

impl State {
    /// Returns the quarantine record of a bundle, including a partial one that does not block it.
    pub(in crate::legacy) fn objection(&self, owner: &ObjectKey, candidate: &Digest) -> Option<&QuarantineRecord> {
        self.quarantined.get(&(owner.clone(), *candidate)).map(|record| &**record)
    }

    /// Returns whether an Application's target contains part of a change that was rolled back.
    pub(in crate::legacy) fn is_suspect(&self, application: &NamespacedName) -> bool {
        self.objection_to_target(application).is_some_and(|it| it.is_partial)
    }

    /// Returns whether an Application's target has yet to be compared with an earlier failed change.
    pub(in crate::legacy) fn is_uncompared(&self, application: &NamespacedName) -> bool {
        self.objection_to_target(application).is_some_and(|it| it.is_uncompared)
    }

    fn objection_to_target(&self, application: &NamespacedName) -> Option<&QuarantineRecord> {
        let target = self.assignment(application)?.target.as_ref()?;
        self.objection(&ObjectKey::application(application), &target.digest)
    }

    /// Returns whether retrying the Rollout that quarantined an Application's target would deploy it. Only this one
    /// member is examined, because the function is called for thousands of Applications.
    pub(crate) fn may_retry(&self, application: &NamespacedName, held: &QuarantineRecord) -> bool {
        let Some(name) = held.rollout() else { return false };
        let has_ended = self.gates(&name).is_some_and(GatesRecord::is_at_rest);
        let step = self.rollout(&name).and_then(|rollout| Some((rollout, rollout.step_of(application)?)));
        let members = step.and_then(|(rollout, step)| rollout.spec.steps.get(step)).map(|step| &step.members);
        let mut members = members.into_iter().flatten();
        has_ended && members.find(|member| member.application == *application).is_some_and(|it| self.awaits_again(it))
    }
}
