//! Finds the causes of bad health that are no evidence against a change.

use windlass_hub_core::state::{AssignmentRecord, ObjectKey, State};
use windlass_model::{
    ids::Digest,
    manifest::ResourceKey,
    resource::Kind,
    status::OperationReason,
    status::{HealthStatus, ResourceStatus, SyncStatus},
    views::FactsRef,
};
use windlass_protocol::message::ResourceRef;

/// An agent's failure to reach its cluster's API server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outage {
    /// A sync waits for the API server, and the agent still reports the last status that it saw.
    Brief,
    /// The agent has reported the outage, and no longer knows the status.
    Lasting,
}

impl Outage {
    /// Returns the outage of an Application's cluster. An air-gapped site has none, because its reports are days old.
    pub(super) fn of(state: &State, record: &AssignmentRecord) -> Option<Self> {
        let receipt = record.receipt.as_ref()?;
        // The facts of a cluster are large, so they are read only if the status suggests an outage.
        let is_unknown = receipt.sync == SyncStatus::Unknown && receipt.health == HealthStatus::Unknown;
        let has_error = || {
            let key = ObjectKey::new(Kind::Cluster, "", state.cluster(&record.cluster)?.name.as_str());
            Some(!FactsRef::new(&state.object(&key)?.facts()?).api_server_error().is_empty())
        };
        let running = receipt.operation.as_ref().filter(|operation| !operation.phase.is_final());
        let outage = match is_unknown && has_error() == Some(true) {
            true => Some(Self::Lasting),
            false => running.is_some_and(|it| it.reason() == OperationReason::ApiServer).then_some(Self::Brief),
        };
        outage.filter(|_| state.air_gap(&record.cluster).is_none())
    }
}

/// The question of whether the resources that have `health` in a detailed status report differ between two bundles.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HealthQuestion {
    pub good: Digest,
    pub released: Digest,
    pub detail: Digest,
    pub health: HealthStatus,
}

impl HealthQuestion {
    /// Returns whether the release has changed one of those resources. If the report lists none, it is blamed too.
    #[must_use]
    pub fn answer(&self, good: &[ResourceRef], released: &[ResourceRef], resources: &[ResourceStatus]) -> bool {
        let is_unhealthy = |it: &&ResourceStatus| it.health.as_ref().is_some_and(|it| it.status == self.health);
        let mut unhealthy = resources.iter().filter(is_unhealthy).map(ResourceStatus::key).peekable();
        unhealthy.peek().is_none() || unhealthy.any(|key| digests(good, &key) != digests(released, &key))
    }
}

/// Returns the digests of the manifests that can be a live resource.
fn digests(bundle: &[ResourceRef], live: &ResourceKey) -> Vec<Digest> {
    bundle.iter().filter(|it| crate::rollouts::images::may_declare(&it.key, live)).map(|it| it.digest).collect()
}
