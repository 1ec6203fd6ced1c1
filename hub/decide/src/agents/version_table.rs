//! The table from which the lowest agent version that can run an assignment is computed.
//!
//! If an older agent would run an Application wrongly without a new feature, add one row to [`AGENT_VERSIONS`].
//! [`super::agent_upgrade`] then withholds the assignment from such an agent, and explains that.

use serde_json::Value;
use windlass_hub_core::State;
use windlass_model::{helm_release, ids::NamespacedName, version::ProductVersion};
use windlass_protocol::message::BundleRef;

/// The features that [`ProductVersion::OLDEST_PEER`] lacks. The agent's own chart must use none of them, or agents could
/// not upgrade themselves.
pub const AGENT_VERSIONS: VersionTable = VersionTable(&[VersionRow {
    version: ProductVersion::new(0, 5, 0),
    feature: helm_release::LIFECYCLE_OPTION,
    usage: FeatureUsage::Manifest(helm_release::is_carrier),
}]);

/// A list of features, each with the first agent version that has it.
#[derive(Clone, Copy, Debug)]
pub struct VersionTable(pub &'static [VersionRow]);

/// One feature in a [`VersionTable`].
#[derive(Clone, Copy, Debug)]
pub struct VersionRow {
    pub version: ProductVersion,
    /// The name of the feature in messages, such as `confirmConnection`.
    pub feature: &'static str,
    pub usage: FeatureUsage,
}

/// The test whether an Application uses a feature.
#[derive(Clone, Copy, Debug)]
pub enum FeatureUsage {
    /// A test of the settings of an Application on the cluster with this UID. It runs for every status that is read, so it
    /// must not parse whole objects. The feature is also needed for the Application's deletion.
    Setting(fn(&State, &str, &NamespacedName) -> bool),
    /// A test of one manifest. It runs when a bundle is made.
    Manifest(fn(&Value) -> bool),
}

/// The lowest agent version that can do some work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NeededVersion {
    pub(crate) version: ProductVersion,
    /// The setting that needs this version, or `None` if the manifests do or no feature does.
    pub(crate) setting: Option<&'static str>,
}

impl NeededVersion {
    pub(crate) const DEFAULT: Self = Self { version: ProductVersion::OLDEST_PEER, setting: None };

    pub(crate) fn of_bundle(bundle: &BundleRef) -> Self {
        Self { version: bundle.min_agent_version.unwrap_or(ProductVersion::OLDEST_PEER), setting: None }
    }
}

impl VersionTable {
    /// Returns the value of [`BundleRef::min_agent_version`] for these manifests.
    #[must_use]
    pub fn of_manifests(self, manifests: &[Value]) -> Option<ProductVersion> {
        let is_used =
            |row: &&VersionRow| matches!(row.usage, FeatureUsage::Manifest(test) if manifests.iter().any(test));
        self.0.iter().filter(is_used).map(|row| row.version).max()
    }

    /// Returns the version that an Application's settings need on the cluster with this UID.
    pub(crate) fn of_settings(self, state: &State, cluster: &str, name: &NamespacedName) -> NeededVersion {
        let is_used =
            |row: &&VersionRow| matches!(row.usage, FeatureUsage::Setting(test) if test(state, cluster, name));
        let needs =
            self.0.iter().filter(is_used).map(|row| NeededVersion { version: row.version, setting: Some(row.feature) });
        needs.fold(NeededVersion::DEFAULT, Ord::max)
    }

    /// Returns the version that an Application's settings and bundles need on the cluster with this UID. A deletion uses the
    /// manifests that the agent already has.
    pub(crate) fn of_assignment(self, state: &State, cluster: &str, name: &NamespacedName) -> NeededVersion {
        let of_settings = self.of_settings(state, cluster, name);
        let Some(record) = state.on_agent(name).filter(|record| record.cluster == cluster) else { return of_settings };
        let requested = record.operation.as_ref().filter(|_| !record.has_ended()).and_then(|it| it.bundle.as_ref());
        let bundles = [record.target.as_ref(), record.released.as_ref(), record.last_good.as_ref(), requested];
        bundles.into_iter().flatten().map(NeededVersion::of_bundle).fold(of_settings, Ord::max)
    }

    /// Returns the features that can be the cause of a need. A bundle records only its version.
    pub(crate) fn features_behind(self, needed: NeededVersion) -> Vec<&'static str> {
        if let Some(setting) = needed.setting {
            return vec![setting];
        }
        let rows =
            self.0.iter().filter(|row| row.version == needed.version && matches!(row.usage, FeatureUsage::Manifest(_)));
        rows.map(|row| row.feature).collect()
    }
}
