//! Targets that an earlier Windlass version rendered, and targets that only an upgrade has changed.
//!
//! An upgrade alone never redeploys or prunes. When the state version rises, every Application is recorded as outdated. The planner renders
//! each Application again and reports the result (`windlass_decide::planner::OutdatedTarget`). If only the upgrade changed the manifests, they
//! become the target, so that the Application shows the difference, but they are not released. A manual sync releases them, and so does
//! any change to them, since the hold applies to one digest.

use serde::{Deserialize, Serialize};
use windlass_formats::time::Millis;
use windlass_model::{
    cluster_apis::FOLLOWED_FACT,
    ids::{Digest, NamespacedName},
    resource::Kind,
    status::AGENT_VERSION_FACT,
    version::ProductVersion,
};

use super::{ObjectKey, State};

/// The oldest agent that hubs of state version 9 accept. `State::apply` uses it, so it does not follow later releases.
const OLDEST_AGENT: ProductVersion = ProductVersion::new(0, 4, 0);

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
    /// Returns whether the state version has risen since a time of day.
    pub fn has_upgraded_since(&self, time: Millis) -> bool {
        self.version_ends.values().any(|end| time <= **end)
    }

    /// Returns whether the Cluster with this UID has a refused agent, or one that has yet to report all APIs after its
    /// upgrade. That report can change the manifests of charts, so the Cluster's targets stay outdated until then.
    pub fn awaits_agent_upgrade(&self, cluster: &str) -> bool {
        let key = self.cluster(cluster).map(|record| ObjectKey::new(Kind::Cluster, "", record.name.as_str()));
        let Some(object) = key.and_then(|key| self.object(&key)) else { return false };
        let facts = object.raw_facts();
        let version =
            facts.get(AGENT_VERSION_FACT).and_then(|it| serde_json::from_str::<ProductVersion>(it.get()).ok());
        version.is_some_and(|version| version < OLDEST_AGENT || !facts.contains_key(FOLLOWED_FACT))
    }

    /// Returns whether other manifests than an Application's target are about to become its deferred target. The record
    /// names only them, so it does not show whether the present target is deferred too.
    pub fn expects_deferred_target(&self, application: &NamespacedName, record: &super::AssignmentRecord) -> bool {
        let held = self.rendering(application, &record.uid).filter(|it| it.version < self.meta.version);
        held.and_then(|it| it.held).is_some_and(|held| record.target.as_ref().is_none_or(|it| it.digest != held))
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
