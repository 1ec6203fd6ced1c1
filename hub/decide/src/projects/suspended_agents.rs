//! The agents that a restore or a reverted data directory has brought back, and that no administrator has confirmed.
//!
//! A backup cannot show that a cluster was removed later. A suspended agent connects, reports and self-heals, because the
//! review needs its report, but it gets no new Secrets.

use std::collections::BTreeSet;

use windlass_formats::json;
use windlass_hub_core::State;
use windlass_model::{
    ids::{Digest, NamespacedName},
    resource::Kind,
};

use super::withheld_secrets::{WithheldSecrets, WithholdingCause, delivered_bundles};

/// The ConfigMap whose list [`SUSPENDED`] has the fingerprints of the credentials that await confirmation.
pub const SUSPENSIONS_CONFIG_MAP: &str = "windlass-suspended-credentials";
pub const SUSPENDED: &str = "suspended";
/// The length of a fingerprint, which is that of the other credentials in the list.
const DIGITS: usize = 16;

/// Returns the entry of an agent's key in the list. An agent that enrols again has another.
#[must_use]
pub fn agent_fingerprint(key: &Digest) -> String {
    key.to_string().chars().take(DIGITS).collect()
}

/// The fingerprints of the suspended credentials, which include those of agents.
#[derive(Debug, Default)]
pub struct SuspendedAgents(BTreeSet<String>);

impl SuspendedAgents {
    #[must_use]
    pub fn of(state: &State) -> Self {
        let record = state.object(&state.control_key(Kind::ConfigMap, SUSPENSIONS_CONFIG_MAP));
        let list = record.map(|record| record.value()).unwrap_or_default();
        Self(json::text(&list, &["data", SUSPENDED]).split_whitespace().map(str::to_owned).collect())
    }

    /// Returns whether the agent of the Cluster with this UID is suspended.
    #[must_use]
    pub fn contains(&self, state: &State, cluster: &str) -> bool {
        let key = state.cluster(cluster).and_then(|record| record.key);
        !self.0.is_empty() && key.is_some_and(|key| self.0.contains(&agent_fingerprint(&key)))
    }

    /// Returns the limit of an Application whose destination has a suspended agent. A held Application has none, because it is
    /// not sent, and its review needs the new manifests.
    pub(crate) fn limit(&self, state: &State, application: &NamespacedName, cluster: &str) -> Option<WithheldSecrets> {
        if !self.contains(state, cluster) || state.application_hold(application).is_some() {
            return None;
        }
        let assignment = state.assignment(application).filter(|it| it.cluster == cluster);
        Some(WithheldSecrets {
            cluster: state.cluster(cluster)?.name.clone(),
            cause: WithholdingCause::SuspendedAgent,
            delivered: assignment.map(|it| delivered_bundles(it)).unwrap_or_default(),
        })
    }
}
