//! Quarantined bundles, which are not deployed automatically because they were rolled back or their Rollout was
//! aborted.

use serde::{Deserialize, Serialize};
use windlass_protocol::{
    ids::{Digest, NamespacedName},
    message::BundleRef,
    time::Millis,
};

use super::{BY_ROLLOUT, GatesRecord, ObjectKey, State};

/// The reason why a bundle is not deployed to an Application. The bundle's digest is in the map key.
///
/// The quarantine lasts until a user lifts it or, unless a Rollout failed on this bundle, until the Application has a
/// new target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuarantineRecord {
    /// The UID of the Application.
    pub uid: String,
    /// The commit that the bundle was rendered from.
    pub revision: String,
    /// The user who rolled the bundle back, or `rollout NAMESPACE/NAME` if a Rollout did.
    pub by: String,
    /// The wall-clock time at which the quarantine began.
    pub at: Millis,
    /// Whether the bundle was never deployed to this Application, because a user aborted the Rollout first.
    pub is_left_out: bool,
    /// The bundle that was rolled back, if this one is newer and still contains its changes.
    pub repeats: Option<BundleRef>,
    /// Whether this bundle contains only some of the failed changes. It is then not blocked, but one Application must
    /// verify it before the rest get it.
    pub is_partial: bool,
    /// Whether the leader has yet to compare this bundle with the failed one.
    pub is_uncompared: bool,
}

impl QuarantineRecord {
    /// Returns the bundle that a Rollout rolled back, if that is the cause of the quarantine. `candidate` is the
    /// quarantined bundle.
    #[must_use]
    pub fn failed<'a>(&'a self, candidate: &'a BundleRef) -> Option<&'a BundleRef> {
        (self.rollout().is_some() && !self.is_left_out).then(|| self.repeats.as_ref().unwrap_or(candidate))
    }

    /// Returns whether a Rollout rolled back exactly this bundle.
    #[must_use]
    pub fn is_failure(&self) -> bool {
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
    /// Returns the quarantine record that blocks the bundle `candidate` for an Application, if there is one.
    #[must_use]
    pub fn quarantine(&self, owner: &ObjectKey, candidate: &Digest) -> Option<&QuarantineRecord> {
        self.objection(owner, candidate).filter(|held| !held.is_partial)
    }

    /// Returns the quarantine record of a bundle, including a partial one that does not block it.
    pub(crate) fn objection(&self, owner: &ObjectKey, candidate: &Digest) -> Option<&QuarantineRecord> {
        self.quarantined.get(&(owner.clone(), *candidate)).map(|record| &**record)
    }

    /// Returns the bundles that have yet to be compared with an earlier failed change.
    pub(crate) fn uncompared(&self) -> impl Iterator<Item = (&NamespacedName, Digest, &QuarantineRecord)> {
        let open = self.quarantined.iter().filter(|(_, held)| held.is_uncompared);
        open.map(|((owner, candidate), held)| (&owner.name, *candidate, &**held))
    }

    /// Returns whether an Application's target contains part of a change that was rolled back.
    pub(crate) fn is_suspect(&self, application: &NamespacedName) -> bool {
        self.objection_to_target(application).is_some_and(|it| it.is_partial)
    }

    /// Returns whether an Application's target has yet to be compared with an earlier failed change.
    pub(crate) fn is_uncompared(&self, application: &NamespacedName) -> bool {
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
