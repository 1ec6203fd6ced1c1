//! Requests for the Pods of a workload or Service, and the parsing of the response.

use std::sync::Arc;

use serde_json::Value;
use windlass_formats::json;

use crate::{action::Outcome, packed::Packed};

/// The kinds in the `apps` group that keep Pods running.
pub(crate) const WORKLOAD_KINDS: [&str; 4] = ["Deployment", "StatefulSet", "DaemonSet", "ReplicaSet"];

/// Returns the label map at `path` as a label selector string.
pub(crate) fn selected_by(live: &Value, path: &[&str]) -> String {
    let labels = json::at(live, path).and_then(Value::as_object);
    let labels = labels.into_iter().flatten().filter_map(|(key, value)| Some(format!("{key}={}", value.as_str()?)));
    labels.collect::<Vec<_>>().join(",")
}

/// Returns the metadata and status of the listed Pods, or `None` if the request has failed. Their specs and field managers
/// are most of their size, and no decision reads them.
pub(crate) fn parse(outcome: &Outcome<Packed>) -> Option<Vec<Arc<Value>>> {
    let Outcome::Observed(pods) = outcome else { return None };
    let parse = |pod: &Packed| {
        let mut pod = pod.parse_fields(&["metadata", "status"]);
        json::remove(&mut pod, &["metadata", "managedFields"]);
        Arc::new(pod)
    };
    Some(pods.iter().map(parse).collect())
}
