//! Waits until a remaining member of a key group has saved a removal, and could therefore reveal that the hub has lost it.

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Result, ensure};
use serde_json::Value;
use tokio::time::Instant;
use windlass_formats::json;
use windlass_model::{manifest, resource::Kind, views::ClusterRef};

use super::entitlement::holder_key;
use crate::{
    client::{Client, Query},
    output::Output,
};

/// The start of the keys in a group's ConfigMap that name the removals that need a witness. A rotation deletes them.
const REMOVAL_PREFIX: &str = "removed.";
const WAIT_MAX: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

pub(super) fn removal_key(cluster: &Value) -> String {
    format!("{REMOVAL_PREFIX}{}", manifest::name(cluster))
}

pub(super) async fn all_clusters(client: &Client) -> Result<Vec<Value>> {
    Ok(client.list(Kind::Cluster, None, &Query { selector: None }).await?)
}

/// Returns the Clusters that a group's ConfigMap lists.
fn listed<'a>(record: &Value, clusters: &'a [Value]) -> Vec<&'a Value> {
    clusters.iter().filter(|it| json::at(record, &["data", holder_key(it).as_str()]).is_some()).collect()
}

/// Returns whether a removal needs a witness: a hub that is reverted to this ConfigMap would verify its members once they
/// connect.
pub(super) fn is_needed(record: &Value, clusters: &[Value]) -> bool {
    let members = listed(record, clusters);
    members.len() > 1 && members.into_iter().all(|it| !ClusterRef::new(it).spec().is_air_gapped())
}

/// The generation of each remaining member's desired state that includes the removals, by the Cluster's UID.
struct Witnesses(BTreeMap<String, u64>);

impl Witnesses {
    fn of(record: &Value, clusters: &[Value]) -> Self {
        let target = |member: &Value| {
            let generation = ClusterRef::new(member).status().generation()?;
            Some((json::text(member, &["metadata", "uid"]).to_owned(), generation))
        };
        Self(listed(record, clusters).into_iter().filter_map(target).collect())
    }

    fn has_acknowledgement(&self, clusters: &[Value]) -> bool {
        clusters.iter().any(|cluster| {
            let saved = ClusterRef::new(cluster).status().acknowledged_generation();
            self.0.get(json::text(cluster, &["metadata", "uid"])).is_some_and(|target| saved >= Some(*target))
        })
    }
}

/// Returns whether a group has a removal that needs a witness, and no member is up to date.
pub(super) fn is_missing(record: &Value, clusters: &[Value]) -> bool {
    let mut fields = record.get("data").and_then(Value::as_object).into_iter().flatten();
    fields.any(|(field, _)| field.starts_with(REMOVAL_PREFIX))
        && !Witnesses::of(record, clusters).has_acknowledgement(clusters)
}

pub(super) fn missing_message(group: &str) -> String {
    format!(
        "the removal from key group {group} is in effect but not final: no remaining member has acknowledged it, so a \
         reverted data directory of the hub could undo it unnoticed. Run `windlass key-group remove` again when a member \
         is connected, or run `windlass key-group rotate {group}`"
    )
}

/// Fails unless a member acknowledges the removals in time. `record` is the group's ConfigMap after them.
pub(super) async fn await_one(client: &Client, group: &str, record: &Value, output: &mut Output) -> Result<()> {
    let mut clusters = all_clusters(client).await?;
    let (witnesses, began) = (Witnesses::of(record, &clusters), Instant::now());
    let mut next_progress = POLL_INTERVAL;
    while !witnesses.has_acknowledgement(&clusters) {
        let waited = began.elapsed();
        ensure!(waited < WAIT_MAX && !witnesses.0.is_empty(), "{}", missing_message(group));
        if waited >= next_progress {
            let left = WAIT_MAX.saturating_sub(waited).as_secs();
            output.print_message(format!("Waiting up to {left} s for a remaining member to acknowledge the removal."));
            next_progress += PROGRESS_INTERVAL;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        clusters = all_clusters(client).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn cluster(name: &str, [generation, saved]: [u64; 2]) -> Value {
        let status = json!({"generation": generation, "acknowledgedGeneration": saved});
        json!({"metadata": {"name": name, "uid": name}, "spec": {}, "status": status})
    }

    #[test]
    fn only_a_group_that_connections_can_verify_needs_a_witness() {
        let record = json!({"data": {"holder.kept": "", "holder.lost": ""}});
        let (kept, lost, mut site) = (cluster("kept", [1, 1]), cluster("lost", [1, 1]), cluster("kept", [1, 1]));
        site["spec"]["airGapped"] = json!(true);
        assert!(is_needed(&record, &[kept, lost.clone()]));
        assert!(!is_needed(&record, &[site, lost.clone()]));
        assert!(!is_needed(&record, &[cluster("other", [1, 1]), lost]));
    }

    #[test]
    fn only_a_remaining_member_that_has_saved_the_removal_is_a_witness() {
        let record = json!({"data": {"holder.kept": "", "removed.lost": ""}});
        let clusters = [cluster("kept", [2, 1]), cluster("lost", [2, 2])];
        assert!(is_missing(&record, &clusters));
        assert!(Witnesses::of(&record, &clusters).has_acknowledgement(&[cluster("kept", [3, 2])]));
    }
}
