//! Determines from public keys alone which files a cluster can decrypt.

use std::collections::BTreeSet;

use serde_json::Value;
use windlass_formats::json;
use windlass_model::{
    sops::{GroupMembership, KIT_KEYS_FACT, KeySource, SopsPolicy},
    status::RECIPIENT,
};

use crate::{file::SopsFile, metadata::fingerprint};

/// The key in a key group's ConfigMap with the fingerprints of all its public keys, oldest first, separated by spaces.
pub const GROUP_FINGERPRINTS: &str = "fingerprints";

/// The fingerprints of the keys with which one project can decrypt on one cluster.
#[derive(Debug)]
pub struct ClusterKeys {
    lasting: BTreeSet<String>,
    /// The keys that depend on the age key of a kit, which the agent deletes once nothing needs it.
    of_kits: BTreeSet<String>,
}

impl ClusterKeys {
    /// Returns the fingerprints of the kits' age keys that a Cluster's agent last reported.
    #[must_use]
    pub fn kit_keys(cluster: &Value) -> BTreeSet<String> {
        let listed = json::at(cluster, &["status", "facts", KIT_KEYS_FACT]).and_then(Value::as_array);
        listed.into_iter().flatten().filter_map(Value::as_str).map(str::to_owned).collect()
    }

    /// Returns the keys, or `None` if the hub does not know all of them. `group` returns the ConfigMap of a key group.
    #[must_use]
    pub fn of(policy: &SopsPolicy, cluster: &Value, group: impl Fn(&str) -> Value) -> Option<Self> {
        let own = Some(json::text(cluster, &["status", RECIPIENT])).filter(|it| !it.is_empty()).map(fingerprint)?;
        let (kits, memberships) = (Self::kit_keys(cluster), GroupMembership::of_cluster(cluster));
        let (mut lasting, mut of_kits) = (BTreeSet::new(), BTreeSet::new());
        for (source, _) in policy.sources() {
            match source {
                KeySource::Cluster => {
                    lasting.insert(own.clone());
                    of_kits.extend(kits.iter().cloned());
                }
                KeySource::Group(name) => {
                    // A copy for an age key that the agent no longer has is useless.
                    let is_usable = |it: &&GroupMembership| it.cluster_key == own || kits.contains(&it.cluster_key);
                    if let Some(membership) = memberships.get(&name).filter(is_usable) {
                        let keys = if membership.cluster_key == own { &mut lasting } else { &mut of_kits };
                        keys.extend(group_fingerprints(&group(&name)).get(..membership.generation)?.iter().cloned());
                    }
                }
                // Only the agent can read its cluster's Secrets.
                KeySource::Secret { .. } => return None,
            }
        }
        Some(Self { lasting, of_kits })
    }

    /// Returns whether a file is encrypted to one of the keys.
    #[must_use]
    pub fn can_decrypt(&self, file: &SopsFile) -> bool {
        is_encrypted_to(file, &self.lasting) || is_encrypted_to(file, &self.of_kits)
    }

    /// Returns whether a file can be decrypted only while the agent has the age key of a kit.
    #[must_use]
    pub fn needs_kit_key(&self, file: &SopsFile) -> bool {
        !is_encrypted_to(file, &self.lasting) && is_encrypted_to(file, &self.of_kits)
    }
}

fn is_encrypted_to(file: &SopsFile, keys: &BTreeSet<String>) -> bool {
    file.keys().any(|key| keys.contains(&fingerprint(&key.recipient)))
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
    fn a_kits_key_counts_while_the_agent_reports_it() {
        let membership = json!({"generation": 1, "clusterKey": fingerprint("kit")}).to_string();
        let policy = json!({"metadata": {"annotations": {KEYS_ANNOTATION: "cluster,group:plants"}}});
        let policy = SopsPolicy::of_project(&policy).unwrap();
        for (reported, expected) in [(vec![fingerprint("kit")], vec!["kit", "plants"]), (vec![], vec![])] {
            let cluster = json!({
                "metadata": {"annotations": {format!("{GROUP_ANNOTATION_PREFIX}plants"): membership}},
                "status": {RECIPIENT: "own", "facts": {KIT_KEYS_FACT: reported}},
            });
            let keys = ClusterKeys::of(&policy, &cluster, |name| json!({"data": {RECIPIENT: name, "generation": "1"}}));
            assert_eq!(keys.unwrap().of_kits, expected.into_iter().map(fingerprint).collect::<BTreeSet<_>>());
        }
    }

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
            assert_eq!(ClusterKeys::of(&policy, &cluster, group).map(|keys| keys.lasting), expected, "{keys}");
        }
    }
}
