//! Candidates that are not to be released again.

use serde::{Deserialize, Serialize};
use windlass_protocol::{
    ids::{Digest, NamespacedName},
    message::BundleRef,
    time::Millis,
};

use super::{BY_ROLLOUT, GatesRecord, ObjectKey, State};

/// Why a candidate is not released for its owner, until a person lifts it or, but for a failure, the owner has another one. The
/// candidate itself is in the key: the digest of a bundle.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuarantineRecord {
    /// uid of the owner.
    pub uid: String,
    /// Commit that the candidate came from.
    pub revision: String,
    /// Who took it back: `admin`.
    pub by: String,
    /// Wall time.
    pub at: Millis,
    /// It never ran there: a person had ended the Rollout before.
    pub is_left_out: bool,
    /// What went back, where this is a newer candidate that still has what was changed there.
    pub repeats: Option<BundleRef>,
    /// It has only a part of that: nothing holds it, but one member has to prove it before others get it.
    pub is_partial: bool,
    /// Nobody has looked yet how much of that it has.
    pub is_uncompared: bool,
}

impl QuarantineRecord {
    /// What a Rollout went back from, if one did; `candidate` is what is held.
    #[must_use]
    pub fn failed<'a>(&'a self, candidate: &'a BundleRef) -> Option<&'a BundleRef> {
        (self.rollout().is_some() && !self.is_left_out).then(|| self.repeats.as_ref().unwrap_or(candidate))
    }

    /// Whether a Rollout went back from this very candidate.
    #[must_use]
    pub fn is_failure(&self) -> bool {
        self.by.starts_with(BY_ROLLOUT) && !self.is_left_out && self.repeats.is_none()
    }

    /// The Rollout that went back from the candidate, or was ended before it came; `None` where a person did.
    #[must_use]
    pub fn rollout(&self) -> Option<NamespacedName> {
        let (namespace, name) = self.by.strip_prefix(BY_ROLLOUT)?.split_once('/')?;
        Some(NamespacedName::new(namespace, name))
    }
}

impl State {
    /// Why a candidate is not released for its owner, if that is so.
    #[must_use]
    pub fn quarantine(&self, owner: &ObjectKey, candidate: &Digest) -> Option<&QuarantineRecord> {
        self.objection(owner, candidate).filter(|held| !held.is_partial)
    }

    /// What there is against a candidate, be it held or not.
    pub(crate) fn objection(&self, owner: &ObjectKey, candidate: &Digest) -> Option<&QuarantineRecord> {
        self.quarantined.get(&(owner.clone(), *candidate)).map(|record| &**record)
    }

    /// Candidates that are yet to be compared with what failed before them.
    pub(crate) fn uncompared(&self) -> impl Iterator<Item = (&NamespacedName, Digest, &QuarantineRecord)> {
        let open = self.quarantined.iter().filter(|(_, held)| held.is_uncompared);
        open.map(|((owner, candidate), held)| (&owner.name, *candidate, &**held))
    }

    /// Whether the target of an Application still has a part of what others went back from.
    pub(crate) fn is_suspect(&self, application: &NamespacedName) -> bool {
        self.objection_to_target(application).is_some_and(|it| it.is_partial)
    }

    /// Whether nobody has looked yet how much of a failure the target of an Application has.
    pub(crate) fn is_uncompared(&self, application: &NamespacedName) -> bool {
        self.objection_to_target(application).is_some_and(|it| it.is_uncompared)
    }

    fn objection_to_target(&self, application: &NamespacedName) -> Option<&QuarantineRecord> {
        let target = self.assignment(application)?.target.as_ref()?;
        self.objection(&ObjectKey::application(application), &target.digest)
    }

    /// Whether the Rollout that holds back the target of an Application would release it again. Asked for thousands: one member is enough.
    pub(crate) fn may_retry(&self, application: &NamespacedName, held: &QuarantineRecord) -> bool {
        let Some(name) = held.rollout() else { return false };
        let has_ended = self.gates(&name).is_some_and(GatesRecord::is_at_rest);
        let step = self.rollout(&name).and_then(|rollout| Some((rollout, rollout.step_of(application)?)));
        let members = step.and_then(|(rollout, step)| rollout.spec.steps.get(step)).map(|step| &step.members);
        let mut members = members.into_iter().flatten();
        has_ended && members.find(|member| member.application == *application).is_some_and(|it| self.awaits_again(it))
    }
}
