//! Decides which hooks a sync keeps, because they have data. A hook that is kept is updated in place.

use windlass_model::{
    data_kinds::{is_claim, is_container},
    manifest::ResourceKey,
};

use crate::{may_delete::DeletionPermission, metadata::Metadata, options::SyncOptions, prune};

/// The custom kinds that run once, like a Job. Only a new object runs again.
const RUNS: &[(&str, &[&str])] = &[
    ("argoproj.io", &["AnalysisRun", "Experiment", "Workflow"]),
    ("k6.io", &["TestRun"]),
    ("tekton.dev", &["CustomRun", "PipelineRun", "TaskRun"]),
    ("velero.io", &["Backup"]),
];

/// The event for which a hook would be deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HookDeletion {
    /// The hook runs again, and its manifest does not ask for a new object.
    DefaultReplacement,
    /// The hook runs again, and its manifest states `BeforeHookCreation`.
    StatedReplacement,
    /// The hook has finished, and its manifest states the policy for that result.
    Finished,
    /// The operation has ended before the hook.
    Interrupted,
}

pub(crate) struct HookFacts<'a> {
    pub(crate) key: &'a ResourceKey,
    pub(crate) is_data: bool,
    /// Whether the running operation has created the object.
    pub(crate) is_new: bool,
    /// The result of [`is_meant_to_stay`].
    pub(crate) is_meant_to_stay: bool,
    pub(crate) trigger: HookDeletion,
}

/// Returns whether a hook is marked to stay, or is one that Helm would create only at the installation.
pub(crate) fn is_meant_to_stay(live: &impl Metadata) -> bool {
    let is_install = |event: &str| matches!(event.trim(), "pre-install" | "post-install");
    prune::outlives_application(live, &SyncOptions::default())
        || live.control_annotation("helm.sh/hook").is_some_and(|events| events.split(',').all(is_install))
}

/// Returns whether a hook may be deleted.
pub(crate) fn permission(facts: &HookFacts<'_>) -> DeletionPermission {
    let HookFacts { key, is_data, is_new, is_meant_to_stay, trigger } = *facts;
    let is_run = RUNS.iter().any(|(group, kinds)| *group == key.group && kinds.contains(&key.kind.as_str()));
    let is_allowed = if is_container(key) {
        // The contents can belong to any Application.
        false
    } else if is_claim(key) || (key.group.is_empty() && key.kind == "PersistentVolume") {
        // Charts state `before-hook-creation` on `pre-install` claims too, which Helm never creates twice.
        is_new && trigger == HookDeletion::Finished
    } else if is_data && !is_run {
        is_new || (!is_meant_to_stay && matches!(trigger, HookDeletion::StatedReplacement | HookDeletion::Finished))
    } else {
        true
    };
    if is_allowed { DeletionPermission::Allowed } else { DeletionPermission::Kept }
}

#[cfg(test)]
mod tests {
    use super::{HookDeletion::*, *};

    #[test]
    fn a_database_from_the_installation_survives_its_policy() {
        let key =
            ResourceKey { group: "example.com".to_owned(), kind: "Database".to_owned(), ..ResourceKey::default() };
        for (annotations, expected) in [
            (serde_json::json!({"helm.sh/hook": "pre-install"}), DeletionPermission::Kept),
            (
                serde_json::json!({"helm.sh/hook": "pre-upgrade", "helm.sh/resource-policy": "keep"}),
                DeletionPermission::Kept,
            ),
            (serde_json::json!({"helm.sh/hook": "pre-install,pre-upgrade"}), DeletionPermission::Allowed),
        ] {
            let is_meant_to_stay = is_meant_to_stay(&serde_json::json!({"metadata": {"annotations": annotations}}));
            let facts =
                HookFacts { key: &key, is_data: true, is_new: false, is_meant_to_stay, trigger: StatedReplacement };
            assert_eq!(permission(&facts), expected);
        }
    }

    #[test]
    fn only_a_stated_policy_deletes_earlier_data() {
        let all = [DefaultReplacement, StatedReplacement, Finished, Interrupted];
        for (group, kind, if_old, if_new) in [
            ("", "Namespace", &[][..], &[][..]),
            ("apiextensions.k8s.io", "CustomResourceDefinition", &[], &[]),
            ("", "PersistentVolumeClaim", &[], &[Finished]),
            ("", "PersistentVolume", &[], &[Finished]),
            ("example.com", "Database", &[StatedReplacement, Finished], &all),
            ("argoproj.io", "Workflow", &all, &all),
        ] {
            let key = ResourceKey { group: group.to_owned(), kind: kind.to_owned(), ..ResourceKey::default() };
            let allowed = |is_new| {
                let facts = |trigger| HookFacts { key: &key, is_data: true, is_new, is_meant_to_stay: false, trigger };
                Vec::from_iter(all.into_iter().filter(|it| permission(&facts(*it)) == DeletionPermission::Allowed))
            };
            assert_eq!(allowed(false), if_old, "{kind}");
            assert_eq!(allowed(true), if_new, "{kind}");
        }
    }
}
