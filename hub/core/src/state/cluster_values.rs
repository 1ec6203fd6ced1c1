//! Stores the values that clusters publish in `status.values`.
//!
//! They arrive with an agent's facts, but outlive them: an agent that cannot reach its API server sends facts without
//! values, which must not block the cluster's Applications.

use serde_json::Value;
use windlass_formats::json::{self, Json};
use windlass_model::{
    cluster_values::{PUBLISH_FIELD, PublishedValues, REFERENCES_FIELD, VALUES_FIELD, ValueProblem, is_publishing},
    resource::Kind,
};

use super::{ObjectKey, ObjectRecord, State};
use crate::feature::Feature;
use crate::state::agent_feature::AgentFeature;

impl ObjectRecord {
    /// Returns whether a Cluster has `spec.publishValues` set. The search avoids parsing other Clusters.
    #[must_use]
    pub fn publishes_values(&self) -> bool {
        self.head_text().contains(PUBLISH_FIELD) && is_publishing(&self.value_without_status())
    }

    /// Returns the values that Applications on a Cluster may use.
    #[must_use]
    pub fn published_values(&self) -> PublishedValues {
        if self.lacks_agent_feature(AgentFeature::CLUSTER_VALUES) {
            // Values from before a downgrade would never be updated.
            return PublishedValues::unavailable(ValueProblem::OldAgent);
        }
        PublishedValues::of_cluster(&self.value())
    }

    /// Returns whether a source of an Application refers to cluster values.
    #[must_use]
    pub fn uses_cluster_values(&self) -> bool {
        self.head_text().contains(REFERENCES_FIELD)
            && windlass_model::sources::of_application(&self.value_without_status())
                .iter()
                .any(|source| source.get(REFERENCES_FIELD).is_some())
    }
}

impl State {
    /// Returns whether the agent of the Cluster with this UID is to publish its values.
    #[must_use]
    pub fn publishes_values(&self, cluster: &str) -> bool {
        let record = self.cluster(cluster).filter(|_| self.has(Feature::ClusterValues));
        let object = record.and_then(|record| self.object(&ObjectKey::new(Kind::Cluster, "", record.name.as_str())));
        object.is_some_and(|object| object.publishes_values())
    }

    /// Returns an agent's facts without its values, and the new `status.values` of its Cluster.
    #[must_use]
    pub fn split_values(&self, cluster: &ObjectKey, facts: &Json) -> (Json, Option<Value>) {
        let mut facts = facts.clone();
        if !self.has(Feature::ClusterValues) {
            return (facts, None);
        }
        let reported = json::remove(&mut facts.0, &[VALUES_FIELD]);
        let values = self.object(cluster).filter(|object| object.publishes_values()).and_then(|object| {
            let reported = reported.map(|reported| PublishedValues::parse(&reported).to_json());
            reported.or_else(|| json::remove(&mut object.brief_status(), &["status", VALUES_FIELD]))
        });
        (facts, values)
    }
}
