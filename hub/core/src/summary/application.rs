//! Summarizes an Application as a flat row. With 10,000 nested objects, field names would be most of the response.

use serde::Deserialize;
use serde_json::value::RawValue;

/// The name and type of each column. The web UI reads cells by position, so keep the order.
pub const COLUMNS: [(&str, &str); 18] = [
    ("Name", "string"),
    ("Namespace", "string"),
    ("Resource Version", "string"),
    ("Labels", "object"),
    ("Deletion Timestamp", "string"),
    ("ApplicationSet", "string"),
    ("Project", "string"),
    ("Destination", "string"),
    ("Destination Namespace", "string"),
    ("Health Status", "string"),
    ("Sync Status", "string"),
    ("Revision", "string"),
    ("Revisions", "array"),
    ("Operation Phase", "string"),
    ("Operation Finished", "string"),
    ("Dry Run", "boolean"),
    ("Creation Timestamp", "string"),
    ("Error", "string"),
];

/// A cell's raw JSON, borrowed from the stored object.
type Cell<'a> = Option<&'a RawValue>;

#[derive(Deserialize)]
struct Application<'a> {
    #[serde(borrow)]
    metadata: Metadata<'a>,
    spec: Option<Spec<'a>>,
    status: Option<Status<'a>>,
}

#[derive(Deserialize)]
struct MetadataOnly<'a> {
    #[serde(borrow)]
    metadata: Metadata<'a>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata<'a> {
    #[serde(borrow)]
    name: Cell<'a>,
    namespace: Cell<'a>,
    resource_version: Cell<'a>,
    labels: Cell<'a>,
    creation_timestamp: Cell<'a>,
    deletion_timestamp: Cell<'a>,
    owner_references: Cell<'a>,
}

#[derive(Deserialize)]
struct Owner<'a> {
    #[serde(borrow)]
    kind: Option<&'a str>,
    name: Cell<'a>,
}

#[derive(Default, Deserialize)]
struct Spec<'a> {
    #[serde(borrow)]
    project: Cell<'a>,
    destination: Option<Destination<'a>>,
}

#[derive(Default, Deserialize)]
struct Destination<'a> {
    #[serde(borrow)]
    name: Cell<'a>,
    server: Cell<'a>,
    namespace: Cell<'a>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Status<'a> {
    #[serde(borrow)]
    health: Option<StatusSummary<'a>>,
    sync: Option<StatusSummary<'a>>,
    operation_state: Option<OperationState<'a>>,
    conditions: Option<Vec<Condition<'a>>>,
}

#[derive(Deserialize)]
struct Condition<'a> {
    #[serde(borrow, rename = "type")]
    kind: Cell<'a>,
}

#[derive(Default, Deserialize)]
struct StatusSummary<'a> {
    #[serde(borrow)]
    status: Cell<'a>,
    revision: Cell<'a>,
    revisions: Cell<'a>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct OperationState<'a> {
    #[serde(borrow)]
    phase: Cell<'a>,
    finished_at: Cell<'a>,
    operation: Option<Operation<'a>>,
}

#[derive(Deserialize)]
struct Operation<'a> {
    #[serde(borrow)]
    sync: Option<SyncOperation<'a>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SyncOperation<'a> {
    #[serde(borrow)]
    dry_run: Cell<'a>,
}

/// Returns the Application's row as a JSON array, with null for absent fields.
pub(super) fn cells(object: &str) -> Option<String> {
    let misshapen = |MetadataOnly { metadata }| Application { metadata, spec: None, status: None };
    let read = serde_json::from_str(object).or_else(|_| serde_json::from_str(object).map(misshapen));
    let Application { metadata, spec, status } = read.ok()?;
    let (spec, status) = (spec.unwrap_or_default(), status.unwrap_or_default());
    let (destination, sync) = (spec.destination.unwrap_or_default(), status.sync.unwrap_or_default());
    let state = status.operation_state.unwrap_or_default();
    let owners = metadata.owner_references.and_then(|all| serde_json::from_str::<Vec<Owner<'_>>>(all.get()).ok());
    let set = owners.into_iter().flatten().find(|owner| owner.kind == Some("ApplicationSet"));
    let mut conditions = status.conditions.into_iter().flatten().filter_map(|condition| condition.kind);
    let cells: [Cell<'_>; COLUMNS.len()] = [
        metadata.name,
        metadata.namespace,
        metadata.resource_version,
        metadata.labels,
        metadata.deletion_timestamp,
        set.and_then(|set| set.name),
        spec.project,
        destination.name.filter(|name| name.get() != "\"\"").or(destination.server),
        destination.namespace,
        status.health.and_then(|health| health.status),
        sync.status,
        sync.revision,
        sync.revisions,
        state.phase,
        state.finished_at,
        state.operation.and_then(|operation| operation.sync?.dry_run),
        metadata.creation_timestamp,
        conditions.find(|kind| kind.get().ends_with("Error\"")),
    ];
    serde_json::to_string(&cells).ok()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn filled(object: &Value) -> Value {
        let cells: Vec<Value> = serde_json::from_str(&cells(&object.to_string()).unwrap()).unwrap();
        COLUMNS.iter().zip(cells).filter(|(_, cell)| !cell.is_null()).map(|((name, _), cell)| (*name, cell)).collect()
    }

    #[test]
    fn each_cell_matches_its_column() {
        let owners = json!([{"kind": "Other", "name": "o"}, {"kind": "ApplicationSet", "name": "set"}]);
        let object = json!({
            "metadata": {
                "name": "a", "namespace": "n", "resourceVersion": "7", "labels": {"k": "v"}, "deletionTimestamp": "then",
                "ownerReferences": owners, "creationTimestamp": "before",
            },
            "spec": {"project": "p", "destination": {"name": "", "server": "https://c", "namespace": "d"}},
            "status": {
                "health": {"status": "Healthy"}, "sync": {"status": "Synced", "revision": "r", "revisions": ["r", "s"]},
                "conditions": [{"type": "SourceWarning"}, {"type": "ComparisonError"}],
                "operationState": {"phase": "Failed", "finishedAt": "now", "operation": {"sync": {"dryRun": true}}},
            },
        });
        let all = json!({
            "Name": "a", "Namespace": "n", "Resource Version": "7", "Labels": {"k": "v"}, "Deletion Timestamp": "then",
            "ApplicationSet": "set", "Project": "p", "Destination": "https://c", "Destination Namespace": "d",
            "Health Status": "Healthy", "Sync Status": "Synced", "Revision": "r", "Revisions": ["r", "s"],
            "Operation Phase": "Failed", "Operation Finished": "now", "Dry Run": true,
            "Creation Timestamp": "before", "Error": "ComparisonError",
        });
        assert_eq!(filled(&object), all);
    }

    #[test]
    fn a_malformed_application_keeps_its_name() {
        assert_eq!(
            filled(&json!({"metadata": {"name": "a", "ownerReferences": 1}, "spec": "text"})),
            json!({"Name": "a"})
        );
    }
}
