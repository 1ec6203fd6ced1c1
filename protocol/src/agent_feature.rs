//! Agent features that some Applications depend on, and how a hub detects which of them an agent lacks.

use serde_json::Value;
use windlass_model::{job_checks, secret_references, sops::FILES_FIELD};

/// The key in `status.facts` of a Cluster that lists the features that its agent lacks. The hub sets it, not the agent.
pub const MISSING_FEATURES_FACT: &str = "missingFeatures";
/// The key in `status.facts` of a Cluster whose agent has [`AgentFeature::OF_VERIFIED_RELEASES`]. The agent of an air-gapped
/// cluster sends no hello.
pub const VERIFIED_RELEASES_FACT: &str = "supportsVerifiedReleases";

/// A feature that agents of an earlier Windlass version lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AgentFeature {
    /// The agent obeys [`crate::rules`]: sync windows, `skip-reconcile` and impersonation.
    ApplicationRules,
    /// The agent rejects partial query results and NaN series in checks.
    CompleteCheckResults,
    /// The agent restricts user requests (logs, live objects, actions) to the Application's project and impersonates
    /// the project's service account.
    ScopedRequests,
    /// The agent uses a Lease, and stops writing when it is superseded or revoked.
    SingleWriter,
    /// The agent evaluates sync windows in the hub's time.
    HubTime,
    /// The agent compares without writing while its Cluster is in observe mode.
    ObserveMode,
    /// The agent sends its repository and cluster Secrets to the hub on request.
    SecretMirror,
    /// The agent syncs and deletes Applications in the order of their dependencies.
    Dependencies,
    /// The agent replaces references to SOPS files with the decrypted values.
    Sops,
    /// The agent syncs a user's rollback during a sync window that allows manual syncs.
    UserRollbacks,
    /// The agent rewrites only the current wave when a user syncs a parent Application.
    WaveOperations,
    /// The agent neither prunes nor deletes the components of Argo CD that the hub skips.
    ArgoCdComponents,
    /// The agent runs Jobs as rollout checks, and does not apply their templates.
    JobChecks,
    /// The agent publishes the values of its cluster.
    ClusterValues,
    /// The agent resolves references to keys of the cluster's Secrets.
    SecretReferences,
    /// The agent undoes a release after which it cannot open a new connection to a hub.
    ConfirmConnection,
    /// The agent terminates a sync after `controller.sync.timeout.seconds`.
    SyncTimeout,
}

impl AgentFeature {
    /// The features that [`VERIFIED_RELEASES_FACT`] stands for.
    pub const OF_VERIFIED_RELEASES: [Self; 4] =
        [Self::ArgoCdComponents, Self::JobChecks, Self::ClusterValues, Self::SecretReferences];
    const ALL: [Self; 17] = [
        Self::ApplicationRules,
        Self::CompleteCheckResults,
        Self::ScopedRequests,
        Self::SingleWriter,
        Self::HubTime,
        Self::ObserveMode,
        Self::SecretMirror,
        Self::Dependencies,
        Self::Sops,
        Self::UserRollbacks,
        Self::WaveOperations,
        Self::ArgoCdComponents,
        Self::JobChecks,
        Self::ClusterValues,
        Self::SecretReferences,
        Self::ConfirmConnection,
        Self::SyncTimeout,
    ];

    /// Returns the name of the feature in [`MISSING_FEATURES_FACT`].
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::ApplicationRules => "application-rules",
            Self::CompleteCheckResults => "complete-check-results",
            Self::ScopedRequests => "scoped-requests",
            Self::SingleWriter => "single-writer",
            Self::HubTime => "hub-time",
            Self::ObserveMode => "observe-mode",
            Self::SecretMirror => "secret-mirror",
            Self::Dependencies => "dependencies",
            Self::Sops => "sops",
            Self::UserRollbacks => "user-rollbacks",
            Self::WaveOperations => "wave-operations",
            Self::ArgoCdComponents => "argo-cd-components",
            Self::JobChecks => "job-checks",
            Self::ClusterValues => "cluster-values",
            Self::SecretReferences => "secret-references",
            Self::ConfirmConnection => "confirm-connection",
            Self::SyncTimeout => "sync-timeout",
        }
    }

    /// Returns the features that these manifests use.
    #[must_use]
    pub fn used_by(manifests: &[Value]) -> Vec<Self> {
        let is_used = |feature: &Self| feature.manifest_test().is_some_and(|test| manifests.iter().any(test));
        Self::ALL.into_iter().filter(is_used).collect()
    }

    /// Returns the features without which an agent would apply these manifests wrongly.
    #[must_use]
    pub fn needed_by(manifests: &[Value]) -> Vec<Self> {
        Self::used_by(manifests).into_iter().filter(|feature| feature.is_needed_by_manifests()).collect()
    }

    /// Returns whether [`Self::needed_by`] can return this feature. Every agent skips a Job template, so only a step that
    /// runs it needs [`Self::JobChecks`].
    #[must_use]
    pub fn is_needed_by_manifests(self) -> bool {
        self != Self::JobChecks && self.manifest_test().is_some()
    }

    /// Returns the function that tells whether a manifest uses this feature.
    fn manifest_test(self) -> Option<fn(&Value) -> bool> {
        match self {
            Self::Sops => Some(|manifest| manifest.get(FILES_FIELD).is_some()),
            Self::JobChecks => Some(|manifest| job_checks::template_name(manifest).is_some()),
            Self::SecretReferences => Some(secret_references::has_references),
            _ => None,
        }
    }

    /// Returns the feature with this name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|feature| feature.name() == name)
    }

    /// Returns whether the status of a Cluster shows that its agent lacks this feature.
    #[must_use]
    pub fn is_missing_in(self, cluster: &Value) -> bool {
        let has_fact = |name: &str| windlass_formats::json::at(cluster, &["status", "facts", name]).is_some();
        let is_site = windlass_formats::json::at(cluster, &["spec", "airGapped"]) == Some(&Value::Bool(true));
        if is_site && Self::OF_VERIFIED_RELEASES.contains(&self) {
            // A site that has not reported yet is installed from a kit of the hub's version.
            return has_fact("agentVersion") && !has_fact(VERIFIED_RELEASES_FACT);
        }
        let listed =
            windlass_formats::json::at(cluster, &["status", "facts", MISSING_FEATURES_FACT]).and_then(Value::as_array);
        listed.is_some_and(|names| names.iter().any(|name| name == self.name()))
    }

    /// Writes the missing features into the facts that an agent has sent, replacing any list of its own.
    pub fn record_missing(missing: &[Self], facts: &mut Value) {
        let Some(facts) = facts.as_object_mut() else { return };
        facts.remove(MISSING_FEATURES_FACT);
        if !missing.is_empty() {
            facts.insert(MISSING_FEATURES_FACT.to_owned(), missing.iter().map(|feature| feature.name()).collect());
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn manifests_and_reports_show_a_missing_secret_reference_feature() {
        let annotations = json!({secret_references::REFERENCES_ANNOTATION: "a=b/c"});
        let manifests = [json!({}), json!({"metadata": {"annotations": annotations}})];
        assert_eq!(AgentFeature::needed_by(&manifests), [AgentFeature::SecretReferences]);
        let lacks = |facts: Value| {
            AgentFeature::SecretReferences
                .is_missing_in(&json!({"spec": {"airGapped": true}, "status": {"facts": facts}}))
        };
        assert!(lacks(json!({"agentVersion": "1"})));
        assert!(!lacks(json!({"agentVersion": "1", VERIFIED_RELEASES_FACT: true})) && !lacks(json!({})));
    }

    #[test]
    fn a_job_template_uses_job_checks_but_does_not_need_them() {
        let metadata = json!({"annotations": {job_checks::JOB_TEMPLATE_ANNOTATION: "smoke"}});
        let manifests = [json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": metadata})];
        assert_eq!(AgentFeature::used_by(&manifests), [AgentFeature::JobChecks]);
        assert_eq!(AgentFeature::needed_by(&manifests), []);
    }

    #[test]
    fn only_the_hub_decides_the_recorded_list() {
        let mut facts = json!({"agentVersion": "1", "missingFeatures": ["invented"]});
        AgentFeature::record_missing(&[AgentFeature::ApplicationRules], &mut facts);
        assert_eq!(facts, json!({"agentVersion": "1", "missingFeatures": ["application-rules"]}));
        AgentFeature::record_missing(&[], &mut facts);
        assert_eq!(facts, json!({"agentVersion": "1"}));
    }
}
