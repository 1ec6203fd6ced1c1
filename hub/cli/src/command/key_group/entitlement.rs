//! Decides which clusters may receive a group's newest key without `key-group add`.
//!
//! A Cluster's annotation is never enough: a tenant can edit it, and a former member knows the key of its proof. The cluster
//! must also be in the group's ConfigMap, which only administrators can change. If that is older than the key file, it
//! must be in the key file too.

use serde_json::Value;
use windlass_formats::json;
use windlass_model::{manifest, sops::GroupMembership, views::ClusterRef};
use windlass_sops::fingerprint;

use super::key_file::{GroupKeys, Roster};

/// The start of the keys in a group's ConfigMap that name its members. They outlive a deleted Cluster.
pub(super) const HOLDER_PREFIX: &str = "holder.";

/// Returns the number of keys according to a group's ConfigMap.
pub(super) fn generation(record: &Value) -> usize {
    json::text(record, &["data", "generation"]).parse().unwrap_or_default()
}

fn cluster_key(cluster: &Value) -> String {
    fingerprint(ClusterRef::new(cluster).status().recipient())
}

pub(super) fn roster(clusters: &[Value]) -> Roster {
    clusters.iter().map(|cluster| (manifest::name(cluster).to_owned(), cluster_key(cluster))).collect()
}

/// Returns the entry of a member in the group's ConfigMap. It does not match a later Cluster with the same name.
pub(super) fn holder(cluster: &Value) -> (String, Value) {
    let identity = format!("{} {}", json::text(cluster, &["metadata", "uid"]), cluster_key(cluster));
    (format!("{HOLDER_PREFIX}{}", manifest::name(cluster)), identity.into())
}

/// Returns whether a cluster may receive the newest of `keys`. `record` is the group's ConfigMap, if the hub has one.
pub(super) fn is_entitled(
    keys: &GroupKeys,
    record: Option<&Value>,
    cluster: &Value,
    membership: &GroupMembership,
) -> bool {
    let (name, (entry, identity)) = (manifest::name(cluster), holder(cluster));
    // An entry of an earlier release is empty.
    let is_holder = |record: &Value| {
        json::at(record, &["data", entry.as_str()]).is_some_and(|it| *it == identity || it.as_str() == Some(""))
    };
    let is_record_current = record.is_some_and(|record| generation(record) == keys.generation());
    keys.has_admitted(membership, name, ClusterRef::new(cluster).status().recipient())
        && !keys.removed.contains(name)
        && record.is_none_or(is_holder)
        && (is_record_current || keys.roster.get(name) == Some(&cluster_key(cluster)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use windlass_encryption::AgeKey;

    use super::*;

    fn record(generation: usize, holders: &[Value]) -> Value {
        let mut data: serde_json::Map<String, Value> = holders.iter().map(holder).collect();
        data.insert("generation".to_owned(), generation.to_string().into());
        json!({"data": data})
    }

    #[test]
    fn a_removed_member_stays_removed() {
        let both = ["kept", "lost"].map(|name| {
            let recipient = AgeKey::generate().recipient().to_string();
            json!({"metadata": {"name": name, "uid": name}, "status": {"recipient": recipient}})
        });
        let mut keys = GroupKeys::generate(roster(&both));
        let wrap = |it: &Value| keys.wrap(manifest::name(it), ClusterRef::new(it).status().recipient()).unwrap();
        let annotations = both.each_ref().map(wrap);
        // Both Clusters keep their first annotation, as after an edit or a restore of the hub.
        let entitled = |keys: &GroupKeys, record: Option<&Value>| {
            let keys = GroupKeys::parse(&keys.text()).unwrap();
            [0, 1].map(|index| is_entitled(&keys, record, &both[index], &annotations[index]))
        };
        let (first, mut reused) = (record(1, &both), both.clone());
        reused[1]["metadata"]["uid"] = json!("earlier");
        assert_eq!(entitled(&keys, Some(&first)), [true, true]);
        assert_eq!(entitled(&keys, Some(&record(1, &both[..1]))), [true, false], "removed on the hub");
        assert_eq!(entitled(&keys, Some(&record(1, &reused))), [true, false], "a reused name");
        keys.removed.insert("lost".to_owned());
        assert_eq!(entitled(&keys, Some(&first)), [true, false], "removed in the key file");
        keys.rotate(roster(&both[..1])).unwrap();
        for record in [Some(&first), Some(&record(2, &both[..1])), None] {
            assert_eq!(entitled(&keys, record), [true, false], "{record:?}");
        }
    }
}
