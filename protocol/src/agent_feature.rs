//! Agent features that some Applications depend on, and how a hub detects which of them an agent lacks.

use serde_json::Value;
use windlass_model::resource::OBSERVE_CAPABILITY;

use crate::{
    ask::{MIRROR_CAPABILITY, SCOPE_CAPABILITY},
    checks::COMPLETE_RESULTS_CAPABILITY,
    clock::TIME_CAPABILITY,
    dependencies::DEPENDENCIES_CAPABILITY,
    rules::ARGO_CD_COMPONENTS_CAPABILITY,
    message::{
        CLUSTER_VALUES_CAPABILITY, DISMISSAL_CAPABILITY, Hello, JOB_CHECKS_CAPABILITY, SECRET_REFERENCES_CAPABILITY,
        WAVE_OPERATIONS_CAPABILITY,
    },
    session,
};

/// The key in `status.facts` of a Cluster that lists the features that its agent lacks. The hub sets it, not the agent.
pub const MISSING_FEATURES_FACT: &str = "missingFeatures";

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
}

impl AgentFeature {
    const ALL: [Self; 15] = [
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
            Self::WaveOperations => WAVE_OPERATIONS_CAPABILITY,
            Self::ArgoCdComponents => ARGO_CD_COMPONENTS_CAPABILITY,
            Self::JobChecks => JOB_CHECKS_CAPABILITY,
            Self::ClusterValues => CLUSTER_VALUES_CAPABILITY,
            Self::SecretReferences => SECRET_REFERENCES_CAPABILITY,
        }
    }

    /// Returns the features that an agent lacks, based on the capabilities in its hello.
    #[must_use]
    pub fn missing_from(hello: &Hello) -> Vec<Self> {
        let offers = |capability: &str| hello.capabilities.iter().any(|name| name == capability);
        let is_offered = |feature: Self| match feature {
            Self::ApplicationRules => session::supports_rules(hello),
            Self::CompleteCheckResults => offers(COMPLETE_RESULTS_CAPABILITY),
            Self::ScopedRequests => offers(SCOPE_CAPABILITY),
            Self::SingleWriter => offers(DISMISSAL_CAPABILITY),
            Self::HubTime => offers(TIME_CAPABILITY),
            Self::ObserveMode => offers(OBSERVE_CAPABILITY),
            Self::SecretMirror => offers(MIRROR_CAPABILITY),
            Self::Dependencies => offers(DEPENDENCIES_CAPABILITY),
            Self::Sops => offers(windlass_model::sops::CAPABILITY),
            Self::UserRollbacks => offers(crate::rules::USER_ROLLBACK_CAPABILITY),
            Self::WaveOperations => offers(WAVE_OPERATIONS_CAPABILITY),
            Self::ArgoCdComponents => offers(ARGO_CD_COMPONENTS_CAPABILITY),
            Self::JobChecks => offers(JOB_CHECKS_CAPABILITY),
            Self::ClusterValues => offers(CLUSTER_VALUES_CAPABILITY),
            Self::SecretReferences => offers(SECRET_REFERENCES_CAPABILITY),
        };
        Self::ALL.into_iter().filter(|feature| !is_offered(*feature)).collect()
    }

    /// Returns whether the status of a Cluster lists this feature as missing from its agent.
    #[must_use]
    pub fn is_missing_in(self, cluster: &Value) -> bool {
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
    use crate::{handshake, rules::RulesDocument};

    #[test]
    fn the_hello_of_each_version_shows_its_missing_features() {
        let mut hello = handshake::hello("agent");
        hello.capabilities.push(session::rules_capability(&RulesDocument::default()));
        assert_eq!(AgentFeature::missing_from(&hello), []);
        hello.capabilities.retain(|name| name != COMPLETE_RESULTS_CAPABILITY);
        assert_eq!(AgentFeature::missing_from(&hello), [AgentFeature::CompleteCheckResults]);
        hello.capabilities = vec!["ask".to_owned()];
        assert_eq!(AgentFeature::missing_from(&hello), AgentFeature::ALL);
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
