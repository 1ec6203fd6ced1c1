//! Targets that an earlier Windlass version rendered, and targets that only an upgrade has changed.
//!
//! An upgrade alone never redeploys or prunes. When the state version rises, every target is recorded as outdated. The planner renders
//! each Application again and reports the result (`windlass_decide::planner::OutdatedTarget`). If only the upgrade changed the manifests, they
//! become the target, so that the Application shows the difference, but they are not released. A manual sync releases them, and so does
//! any change to them, since the hold applies to one digest.

use serde::{Deserialize, Serialize};
use windlass_formats::time::Millis;
use windlass_model::ids::{Digest, NamespacedName};

use super::State;

/// The record of an Application whose target was rendered by an earlier version, or was changed only by an upgrade.
/// Other Applications have none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RenderingRecord {
    /// uid of the Application.
    pub uid: String,
    /// The state version at which the target was rendered.
    pub version: u32,
    /// The bundle that is not deployed automatically, because only an upgrade changed it.
    pub held: Option<Digest>,
}

/// The result of rendering an Application with an outdated target again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rerendered {
    pub application: NamespacedName,
    pub uid: String,
    /// The state version at which it was rendered again.
    pub version: u32,
    /// The new bundle, if only the upgrade changed the manifests.
    pub held: Option<Digest>,
}

impl State {
    /// Returns the state version that was in effect at a time of day, if an upgrade has ended it since.
    pub fn earlier_version_at(&self, time: Millis) -> Option<u32> {
        self.version_ends.iter().find(|(_, end)| time <= ***end).map(|(version, _)| *version)
    }

    pub fn rendering(&self, application: &NamespacedName, uid: &str) -> Option<&RenderingRecord> {
        self.renderings.get(application).map(|record| &**record).filter(|record| record.uid == uid)
    }

    /// Returns whether a bundle must not be deployed automatically when it becomes the target.
    pub(crate) fn is_deferred_rendering(&self, application: &NamespacedName, uid: &str, bundle: &Digest) -> bool {
        self.rendering(application, uid).is_some_and(|record| record.held == Some(*bundle))
    }

    /// Returns whether the target of an Application waits for a manual sync because only an upgrade changed it.
    pub fn has_deferred_target(&self, application: &NamespacedName) -> bool {
        self.assignment(application).is_some_and(|record| self.is_target_deferred(application, record))
    }

    /// Returns [`Self::has_deferred_target`] for an assignment that the caller has already looked up.
    pub fn is_target_deferred(&self, application: &NamespacedName, record: &super::AssignmentRecord) -> bool {
        record.target.as_ref().is_some_and(|target| {
            self.is_deferred_rendering(application, &record.uid, &target.digest)
                && record.released.as_ref().is_none_or(|released| released.digest != target.digest)
        })
    }
}
