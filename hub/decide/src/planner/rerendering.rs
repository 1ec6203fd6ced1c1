//! Determines whether an Application's manifests changed because of a Windlass upgrade or because of a user's change.
//!
//! This file covers upgrades that raise the state version, and [`upgrade`] all others.

pub(super) mod upgrade;

use serde_json::Value;
use windlass_formats::{json, time::Millis};
use windlass_hub_core::{
    feature::Feature,
    state::{Rerendered, State},
};
use windlass_model::{
    application_status::ApplicationStatus,
    ids::Digest,
    resource::{ApplicationOperation, HISTORY_ID_INFO},
};
use windlass_protocol::message::BundleRef;

use super::applications::RenderableApplication;

/// A target that was rendered at an earlier state version and has not been rendered again since.
#[derive(Clone, Debug)]
pub struct OutdatedTarget {
    /// The state version at which the target was rendered.
    version: u32,
    target: Option<BundleRef>,
    released: Option<Digest>,
    /// Whether the Application's sources are still those that the target was planned for.
    has_same_sources: bool,
    uses_plugin: bool,
    result: Rerendered,
}

impl OutdatedTarget {
    /// Returns the state version that rendered the target.
    #[must_use]
    pub const fn state_version(&self) -> u32 {
        self.version
    }

    /// Returns the outdated target of an Application that is about to be rendered, if it has one.
    #[must_use]
    pub fn of(state: &State, render: &RenderableApplication) -> Option<Self> {
        let change = render.change();
        let (application, uid, version) = (&change.application, &change.uid, render.state_version);
        let record = state.rendering(application, uid).filter(|record| record.version < version)?;
        let assignment = state.assignment(application).filter(|assignment| assignment.uid == *uid);
        Some(Self {
            version: record.version,
            target: assignment.and_then(|it| it.target.clone()),
            released: assignment.and_then(|it| it.released.as_ref()).map(|bundle| bundle.digest),
            has_same_sources: assignment
                .is_some_and(|it| state.requested_parameters(application, it) == change.policy.parameters),
            uses_plugin: !state.plugin_runs(application, uid).is_empty(),
            result: Rerendered { application: application.clone(), uid: uid.clone(), version, held: None },
        })
    }

    /// Returns the state version at which the same commit must be rendered too, if `rendered` would replace deployed manifests.
    #[must_use]
    pub fn version_to_compare(&self, rendered: &BundleRef) -> Option<u32> {
        let is_new = self.target.as_ref().is_some_and(|target| target.digest != rendered.digest);
        (is_new && self.released.is_some_and(|released| released != rendered.digest)).then_some(self.version)
    }

    /// Returns whether the earlier version would have kept the target, whatever its remote inputs contain. A render cannot
    /// show that, because the plugin's run has been replaced.
    #[must_use]
    pub fn ignored_remote_inputs(&self, rendered: &BundleRef) -> bool {
        self.uses_plugin && !Feature::PluginRemotes.is_in(self.version) && self.is_unedited(rendered)
    }

    fn is_unedited(&self, rendered: &BundleRef) -> bool {
        self.has_same_sources && self.target.as_ref().is_some_and(|target| target.revision == rendered.revision)
    }

    /// Returns the record that states whether the new manifests need a manual sync. `earlier` is the bundle rendered at
    /// [`Self::version_to_compare`], or `None` if that rendering failed.
    #[must_use]
    pub fn decide(self, rendered: &BundleRef, earlier: Option<Digest>) -> Rerendered {
        let would_have_stayed = self.target.as_ref().is_some_and(|target| {
            // With the same commit and sources, only the cluster's version or a setting can have made `earlier` differ.
            self.is_unedited(rendered) || earlier.is_none_or(|earlier| earlier == target.digest)
        });
        let is_held =
            self.version_to_compare(rendered).is_some() && earlier != Some(rendered.digest) && would_have_stayed;
        Rerendered { held: is_held.then_some(rendered.digest), ..self.result }
    }
}

/// Returns the earlier state version whose rules a rollback must render with, so that it restores the manifests that were deployed.
///
/// `None` means the present rules: the operation is not a rollback, or its history entry is newer than the last upgrade.
#[must_use]
pub fn rollback_version(state: &State, application: &Value, operation: &ApplicationOperation) -> Option<u32> {
    let entry = restored_entry(application, operation)?;
    state.earlier_version_at(Millis::parse_rfc3339(json::text(entry, &["deployedAt"]))?)
}

/// Returns the history entry that an operation restores, or `None` if it is not a rollback.
pub(super) fn restored_entry<'a>(application: &'a Value, operation: &ApplicationOperation) -> Option<&'a Value> {
    let sync = operation.sync.as_ref().filter(|sync| sync.source.is_some() || sync.sources.is_some())?;
    let id =
        operation.info.iter().find(|info| info.name == HISTORY_ID_INFO).and_then(|info| info.value.parse::<u64>().ok());
    let is_restored = |entry: &&Value| match id {
        Some(id) => entry.get("id").and_then(Value::as_u64) == Some(id),
        // A client that names no entry means the newest deployment of the revision.
        None => !sync.revision.is_empty() && json::text(entry, &["revision"]) == sync.revision,
    };
    ApplicationStatus::of(application).history().iter().rfind(is_restored)
}

#[cfg(test)]
mod tests {
    use windlass_model::ids::NamespacedName;

    use super::*;

    fn digest(content: &str) -> Digest {
        Digest::of(content.as_bytes())
    }

    /// Returns whether a new rendering needs a manual sync, if the target is `old` from the commit `c1`.
    fn is_held(released: Option<&str>, (content, revision): (&str, &str), earlier: Option<&str>) -> bool {
        let application = NamespacedName::new("argocd", "web");
        let outdated = OutdatedTarget {
            version: 6,
            target: Some(BundleRef::new(digest("old"), "c1".to_owned())),
            released: released.map(digest),
            has_same_sources: true,
            uses_plugin: false,
            result: Rerendered { application, uid: "u1".to_owned(), version: 7, held: None },
        };
        let rendered = BundleRef::new(digest(content), revision.to_owned());
        outdated.decide(&rendered, earlier.map(digest)).held == Some(rendered.digest)
    }

    #[test]
    fn new_manifests_are_held_only_if_the_upgrade_alone_caused_them() {
        let deployed = Some("old");
        assert!(is_held(deployed, ("new", "c1"), Some("old")));
        assert!(is_held(deployed, ("new", "c2"), Some("old")), "an unrelated commit");
        assert!(is_held(deployed, ("new", "c2"), None), "a commit that only the new version can render");
        assert!(is_held(deployed, ("new", "c1"), Some("other")), "the cluster changed during the upgrade");
        assert!(is_held(Some("before"), ("new", "c1"), Some("old")), "the target was rolled back");

        assert!(!is_held(deployed, ("old", "c2"), None), "nothing changed");
        assert!(!is_held(deployed, ("new", "c2"), Some("other")), "a commit changed the manifests");
        assert!(!is_held(deployed, ("new", "c1"), Some("new")), "no correction applies");
        assert!(!is_held(None, ("new", "c1"), Some("old")), "nothing is deployed");
    }
}
