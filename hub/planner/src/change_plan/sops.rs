//! Warns about SOPS files that the destination cluster has no key for. Only public keys are compared.

use std::collections::BTreeSet;

use serde_json::Value;
use windlass_decide::change_plan::{Finding, ProblemType};
use windlass_formats::json;
use windlass_hub_core::{ObjectKey, State};
use windlass_model::{
    resource::Kind,
    sops::{GROUP_RECORD_PREFIX, GroupMembership, KeySource, SopsPolicy},
    status::RECIPIENT,
};
use windlass_sops::attached_files;

use super::applications::Comparison;

/// Returns a warning for each file that an Application of `project` newly needs and cannot decrypt.
pub(super) fn undecryptable_files(state: &State, project: &str, comparison: &Comparison) -> Vec<Finding> {
    let files = |manifests: &[Value]| manifests.iter().flat_map(attached_files).flatten().collect::<Vec<_>>();
    let (after, uid) = (files(&comparison.after), comparison.to.as_ref().map(|to| &to.placement.cluster));
    let Some(cluster) = uid.filter(|_| !after.is_empty()).and_then(|uid| state.cluster(uid)) else { return Vec::new() };
    let value = |key: &ObjectKey| state.object(key).map(|record| record.value()).unwrap_or_default();
    let policy = SopsPolicy::of_project(&value(&state.control_key(Kind::AppProject, project))).unwrap_or_default();
    let group = |name: &str| value(&state.control_key(Kind::ConfigMap, format!("{GROUP_RECORD_PREFIX}{name}")));
    let object = value(&ObjectKey::new(Kind::Cluster, "", cluster.name.as_str()));
    let Some(recipients) = recipients(&policy, &object, group) else { return Vec::new() };
    let stays = comparison.from.as_ref().map(|from| &from.placement.cluster) == uid;
    let before = if stays { files(&comparison.before) } else { Vec::new() };
    let new = after.iter().filter(|file| !before.iter().any(|old| old.text() == file.text()));
    let lacking = new.filter(|file| !file.keys().any(|key| recipients.contains(&key.recipient)));
    let warn = |path: &str| {
        let message = format!(
            "{path} is not encrypted to a key that cluster {} has and project {project} may use, so the sync will fail: \
             add the key to .sops.yaml, and run `sops updatekeys {path}`",
            cluster.name
        );
        Finding::new(ProblemType::Warning, message)
    };
    lacking.map(|file| file.path()).collect::<BTreeSet<_>>().into_iter().map(warn).collect()
}

/// Returns the public keys with which a project can decrypt on a cluster, or `None` if the hub does not know all of them.
/// `group` returns the ConfigMap of a key group.
fn recipients(policy: &SopsPolicy, cluster: &Value, group: impl Fn(&str) -> Value) -> Option<BTreeSet<String>> {
    let (mut recipients, memberships) = (BTreeSet::new(), GroupMembership::of_cluster(cluster));
    for (source, _) in policy.sources() {
        let recipient = match source {
            KeySource::Cluster => json::text(cluster, &["status", RECIPIENT]).to_owned(),
            KeySource::Group(name) => match memberships.get(&name).map(|membership| membership.generation) {
                None => continue,
                // The hub has only the newest key of a group.
                Some(1) => Some(group(&name))
                    .filter(|record| json::text(record, &["data", "generation"]) == "1")
                    .map(|record| json::text(&record, &["data", RECIPIENT]).to_owned())?,
                Some(_) => return None,
            },
            KeySource::Secret { .. } => return None,
        };
        recipients.insert(Some(recipient).filter(|recipient| !recipient.is_empty())?);
    }
    policy.has_keys().then_some(recipients)
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use windlass_model::sops::{GROUP_ANNOTATION_PREFIX, KEYS_ANNOTATION};

    use super::*;

    #[test]
    fn the_keys_are_known_only_if_every_source_is() {
        let membership = |generation: usize| json!({"generation": generation}).to_string();
        let annotations = json!({
            format!("{GROUP_ANNOTATION_PREFIX}new"): membership(1),
            format!("{GROUP_ANNOTATION_PREFIX}rotated"): membership(2),
        });
        let cluster = json!({"metadata": {"annotations": annotations}, "status": {RECIPIENT: "own"}});
        for (keys, expected) in [
            ("cluster", Some("own")),
            ("cluster,group:new", Some("new own")),
            ("group:foreign", Some("")),
            ("cluster,group:rotated", None),
            ("cluster,secret:flux/keys", None),
        ] {
            let policy =
                SopsPolicy::of_project(&json!({"metadata": {"annotations": {KEYS_ANNOTATION: keys}}})).unwrap();
            let found = recipients(&policy, &cluster, |name| json!({"data": {RECIPIENT: name, "generation": "1"}}));
            assert_eq!(found.map(|it| Vec::from_iter(it).join(" ")).as_deref(), expected, "{keys}");
        }
    }
}
