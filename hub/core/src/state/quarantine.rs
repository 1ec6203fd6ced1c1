//! Quarantined bundles, which are not deployed automatically because they were rolled back or their Rollout was
//! aborted.

use serde::{Deserialize, Serialize};
use windlass_formats::time::Millis;
use windlass_model::ids::{Digest, NamespacedName};
use windlass_protocol::message::BundleRef;

use super::{ObjectKey, State};

/// The reason why a bundle is not deployed to an Application. The bundle's digest is in the map key.
///
/// The quarantine lasts until a user lifts it or, unless a Rollout failed on this bundle, until the Application has a
/// new target with the same cluster values.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuarantineRecord {
    /// The UID of the Application.
    pub uid: String,
    /// The commit that the bundle was rendered from, or the one from whose bundle it has inherited the quarantine.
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

impl State {
    /// Returns whether any version is quarantined.
    #[must_use]
    pub fn has_quarantines(&self) -> bool {
        !self.quarantined.is_empty()
    }

    /// Returns the quarantine record that blocks the bundle `candidate` for an Application, if there is one.
    #[must_use]
    pub fn quarantine(&self, owner: &ObjectKey, candidate: &Digest) -> Option<&QuarantineRecord> {
        self.quarantined.get(&(owner.clone(), *candidate)).map(|record| &**record).filter(|held| !held.is_partial)
    }

    /// Returns whether an Application's target is neither deployed nor quarantined.
    pub fn is_waiting(&self, application: &NamespacedName) -> bool {
        self.assignment(application).is_some_and(|record| {
            let digest = |bundle: &Option<BundleRef>| bundle.as_ref().map(|it| it.digest);
            let key = ObjectKey::application(application);
            let is_held = digest(&record.target).is_some_and(|target| self.quarantine(&key, &target).is_some());
            digest(&record.target) != digest(&record.released) && !is_held
        })
    }
}
