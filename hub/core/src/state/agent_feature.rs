//! The names of the agent features that hubs up to 0.4.0 have recorded. [`State::apply`](super::State::apply) reads them, so
//! they are frozen. Nothing records them any more.

use serde_json::Value;
use windlass_formats::json;

/// The key in `status.facts` of a Cluster that lists the features that its agent lacks.
pub(crate) const MISSING_FEATURES_FACT: &str = "missingFeatures";
/// The key in `status.facts` of an air-gapped Cluster whose agent has [`AgentFeature::OF_VERIFIED_RELEASES`].
pub(crate) const VERIFIED_RELEASES_FACT: &str = "supportsVerifiedReleases";

/// The stored name of a feature that agents before 0.4.0 lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AgentFeature(&'static str);

impl AgentFeature {
    pub(crate) const CLUSTER_VALUES: Self = Self("cluster-values");
    pub(crate) const JOB_CHECKS: Self = Self("job-checks");
    pub(crate) const SOPS: Self = Self("sops");
    const ARGO_CD_COMPONENTS: Self = Self("argo-cd-components");
    const SECRET_REFERENCES: Self = Self("secret-references");
    /// The features that [`VERIFIED_RELEASES_FACT`] stands for.
    pub(crate) const OF_VERIFIED_RELEASES: [Self; 4] =
        [Self::ARGO_CD_COMPONENTS, Self::JOB_CHECKS, Self::CLUSTER_VALUES, Self::SECRET_REFERENCES];
    /// The features whose absence gives the Applications of a cluster a new resource version.
    pub(crate) const REPORTED: [Self; 9] = [
        Self("application-rules"),
        Self::CLUSTER_VALUES,
        Self("complete-check-results"),
        Self::JOB_CHECKS,
        Self("observe-mode"),
        Self("dependencies"),
        Self::SOPS,
        Self::ARGO_CD_COMPONENTS,
        Self::SECRET_REFERENCES,
    ];

    pub(crate) const fn name(self) -> &'static str {
        self.0
    }

    /// Returns the feature with this name, if any rule depends on it.
    pub(crate) fn from_name(name: &str) -> Option<Self> {
        Self::REPORTED.into_iter().find(|feature| feature.0 == name)
    }

    /// Returns whether an agent without this feature would apply a manifest that uses it wrongly.
    pub(crate) fn is_needed_by_manifests(self) -> bool {
        [Self::SOPS, Self::SECRET_REFERENCES].contains(&self)
    }

    /// Returns whether the status of a Cluster shows that its agent lacks this feature.
    pub(crate) fn is_missing_in(self, cluster: &Value) -> bool {
        let fact = |name: &str| json::at(cluster, &["status", "facts", name]);
        let is_site = json::at(cluster, &["spec", "airGapped"]) == Some(&Value::Bool(true));
        if is_site && Self::OF_VERIFIED_RELEASES.contains(&self) {
            return fact("agentVersion").is_some() && fact(VERIFIED_RELEASES_FACT).is_none();
        }
        fact(MISSING_FEATURES_FACT)
            .and_then(Value::as_array)
            .is_some_and(|names| names.iter().any(|name| name == self.0))
    }
}
