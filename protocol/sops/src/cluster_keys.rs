//! Determines from public keys alone which files a cluster can decrypt.

use std::collections::BTreeSet;

use serde_json::Value;
use windlass_formats::json;
use windlass_model::{
    sops::{GroupMembership, KeySource, SopsPolicy},
    status::RECIPIENT,
};

use crate::{file::SopsFile, metadata::fingerprint};

/// The key in a key group's ConfigMap with the fingerprints of all its public keys, oldest first, separated by spaces.
pub const GROUP_FINGERPRINTS: &str = "fingerprints";

/// The fingerprints of the keys with which one project can decrypt on one cluster.
#[derive(Debug)]
pub struct ClusterKeys(BTreeSet<String>);

impl ClusterKeys {
    /// Returns the keys, or `None` if the hub does not know all of them. `group` returns the ConfigMap of a key group.
    #[must_use]
    pub fn of(policy: &SopsPolicy, cluster: &Value, group: impl Fn(&str) -> Value) -> Option<Self> {
        let own = Some(json::text(cluster, &["status", RECIPIENT])).filter(|it| !it.is_empty()).map(fingerprint)?;
        let (mut keys, memberships) = (BTreeSet::new(), GroupMembership::of_cluster(cluster));
        for (source, _) in policy.sources() {
            match source {
                KeySource::Cluster => keys.extend([own.clone()]),
                KeySource::Group(name) => {
                    // A copy for the cluster's previous age key is useless.
                    if let Some(membership) = memberships.get(&name).filter(|it| it.cluster_key == own) {
                        keys.extend(group_fingerprints(&group(&name)).get(..membership.generation)?.iter().cloned());
                    }
                }
                // Only the agent can read its cluster's Secrets.
                KeySource::Secret { .. } => return None,
            }
        }
        Some(Self(keys))
    }

    /// Returns whether a file is encrypted to one of the keys.
    #[must_use]
    pub fn can_decrypt(&self, file: &SopsFile) -> bool {
        file.keys().any(|key| self.0.contains(&fingerprint(&key.recipient)))
    }
}

/// Returns the known keys of a group. A ConfigMap from the previous Windlass version has only the newest one.
fn group_fingerprints(record: &Value) -> Vec<String> {
    let field = |name: &str| json::text(record, &["data", name]);
    match field(GROUP_FINGERPRINTS) {
        "" if field("generation") == "1" => vec![fingerprint(field(RECIPIENT))],
        listed => listed.split_whitespace().map(str::to_owned).collect(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use windlass_model::sops::{GROUP_ANNOTATION_PREFIX, KEYS_ANNOTATION};

    use super::*;

    #[test]
    fn the_keys_are_known_only_if_every_source_is() {
        let member = |generation: usize, key: &str| {
            json!({"generation": generation, "clusterKey": fingerprint(key)}).to_string()
        };
        let annotations = json!({
            format!("{GROUP_ANNOTATION_PREFIX}new"): member(1, "own"),
            format!("{GROUP_ANNOTATION_PREFIX}rotated"): member(2, "own"),
            format!("{GROUP_ANNOTATION_PREFIX}unlisted"): member(2, "own"),
            format!("{GROUP_ANNOTATION_PREFIX}outdated"): member(1, "previous"),
        });
        let cluster = json!({"metadata": {"annotations": annotations}, "status": {RECIPIENT: "own"}});
        let group = |name: &str| match name {
            "rotated" => {
                json!({"data": {GROUP_FINGERPRINTS: (["first", "second", "third"].map(fingerprint).join(" "))}})
            }
            "unlisted" => json!({"data": {RECIPIENT: name, "generation": "2"}}),
            _ => json!({"data": {RECIPIENT: name, "generation": "1"}}),
        };
        for (keys, expected) in [
            ("cluster", Some("own")),
            ("cluster,group:new", Some("new own")),
            ("group:foreign,group:outdated", Some("")),
            ("group:rotated", Some("first second")),
            ("cluster,group:unlisted", None),
            ("cluster,secret:flux/keys", None),
        ] {
            let policy =
                SopsPolicy::of_project(&json!({"metadata": {"annotations": {KEYS_ANNOTATION: keys}}})).unwrap();
            let expected: Option<BTreeSet<String>> =
                expected.map(|it| it.split_whitespace().map(fingerprint).collect());
            assert_eq!(ClusterKeys::of(&policy, &cluster, group).map(|keys| keys.0), expected, "{keys}");
        }
    }
}
