//! Warns about manifests that the destination cluster cannot apply: its agent is too old, or has no key for a SOPS file. Only
//! public keys are compared.

use std::collections::BTreeSet;

use serde_json::Value;
use windlass_decide::{
    agents::agent_upgrade,
    change_plan::{Finding, ProblemType},
};
use windlass_formats::command;
use windlass_hub_core::{ObjectKey, State};
use windlass_model::{
    resource::Kind,
    sops::{GROUP_RECORD_PREFIX, SopsPolicy},
};
use windlass_sops::{ClusterKeys, attached_files};

use super::applications::Comparison;

/// Returns a warning if the new manifests need a newer agent than the destination has.
pub(super) fn withheld_manifests(state: &State, comparison: &Comparison) -> Option<Finding> {
    let cluster = &comparison.to.as_ref()?.placement.cluster;
    Some(Finding::new(ProblemType::Warning, agent_upgrade::plan_warning(state, cluster, &comparison.after)?))
}

/// Returns a warning for each file that an Application of `project` newly needs and cannot decrypt.
pub(super) fn undecryptable_files(state: &State, project: &str, comparison: &Comparison) -> Vec<Finding> {
    let files = |manifests: &[Value]| manifests.iter().flat_map(attached_files).flatten().collect::<Vec<_>>();
    let (after, uid) = (files(&comparison.after), comparison.to.as_ref().map(|to| &to.placement.cluster));
    let Some(cluster) = uid.filter(|_| !after.is_empty()).and_then(|uid| state.cluster(uid)) else { return Vec::new() };
    let value = |key: &ObjectKey| state.object(key).map(|record| record.value()).unwrap_or_default();
    let policy = SopsPolicy::of_project(&value(&state.control_key(Kind::AppProject, project))).unwrap_or_default();
    let group = |name: &str| value(&state.control_key(Kind::ConfigMap, format!("{GROUP_RECORD_PREFIX}{name}")));
    let object = value(&ObjectKey::new(Kind::Cluster, "", cluster.name.as_str()));
    let Some(keys) = ClusterKeys::of(&policy, &object, group).filter(|_| policy.has_keys()) else { return Vec::new() };
    let stays = comparison.from.as_ref().map(|from| &from.placement.cluster) == uid;
    let before = if stays { files(&comparison.before) } else { Vec::new() };
    let new = after.iter().filter(|file| !before.iter().any(|old| old.text() == file.text()));
    let lacking = new.filter(|file| !keys.can_decrypt(file));
    let warn = |path: &str| {
        let message = format!(
            "{path} is not encrypted to a key that cluster {} has and project {project} may use, so the sync will \
             fail: add the key to .sops.yaml, and run `{}`",
            cluster.name,
            command!("sops updatekeys {}", path)
        );
        Finding::new(ProblemType::Warning, message)
    };
    lacking.map(|file| file.path()).collect::<BTreeSet<_>>().into_iter().map(warn).collect()
}
