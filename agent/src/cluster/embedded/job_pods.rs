//! Lists the Pod of a simulated Job, which the simulated cluster synthesizes and does not store.

use std::sync::Arc;

use serde_json::Value;
use windlass_engine::{GroupKind, Outcome, Work, sim::SimulatedCluster};
use windlass_formats::json;

/// Returns the Pods of the Job that a label selector names, or `None` if the request is for anything else.
pub(super) fn list(cluster: &mut SimulatedCluster, kind: &GroupKind, selector: &str) -> Option<Vec<Arc<Value>>> {
    let uid = selector.strip_prefix("controller-uid=").filter(|_| *kind == GroupKind::new("", "Pod"))?;
    let (owner, _) = cluster.iter().find(|(_, object)| json::text(object, &["metadata", "uid"]) == uid)?;
    let work = Work::Pods { owner: owner.clone(), uid: uid.into(), selector: String::new() };
    match cluster.perform(&work) {
        Outcome::Observed(pods) => Some(pods),
        _ => None,
    }
}
