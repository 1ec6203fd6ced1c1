//! The typed form of a suggested command, with which a client other than the CLI sends the same request.
//!
//! Agents of every release report only the command, so the hub derives the action from it. Invariant: an action does exactly
//! what its command does. A command with an unknown word therefore has no action.

use serde::Serialize;
use windlass_formats::command_line;
use windlass_model::{
    ids::NamespacedName,
    manifest::ResourceKey,
    resource::{APPROVE_PRUNE_OPTION, Decision, OVERRIDE_OPTION, SKIP_RECONCILE_ANNOTATION},
};

/// The request that a command of a remedy, an override or a rollout's message sends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "type", rename_all_fields = "camelCase")]
pub(crate) enum SuggestedAction {
    Sync {
        application: NamespacedName,
        prune: bool,
        force: bool,
        /// The options in addition to those of the Application.
        sync_options: Vec<&'static str>,
        /// The selected resources. Empty for the whole Application.
        resources: Vec<ResourceKey>,
    },
    Decide {
        rollout: NamespacedName,
        decision: Decision,
    },
    ApproveSwap {
        rollout: NamespacedName,
        resources: Vec<String>,
    },
    Unfreeze {
        freezes: Vec<String>,
    },
    ApproveChanges {
        application_set: NamespacedName,
    },
    ConfirmDeletion {
        application: NamespacedName,
        not_moved: bool,
    },
    DeleteResource {
        application: NamespacedName,
        resource: ResourceKey,
    },
    UnpauseApplication {
        application: NamespacedName,
    },
    UnpauseCluster {
        cluster: String,
    },
}

impl SuggestedAction {
    /// Returns the action of a command, or `None` if the command needs files, a review or another machine.
    pub(crate) fn of(command: &str) -> Option<Self> {
        let words = command_line::split(command.strip_prefix("windlass ")?)?;
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        Some(match *words.as_slice() {
            ["app", "sync", name, ref flags @ ..] => sync(qualified(name)?, flags)?,
            ["rollout", verb, name] => {
                let decision = Decision::ALL.into_iter().find(|it| it.as_str() == verb)?;
                Self::Decide { rollout: qualified(name)?, decision }
            }
            ["rollout", "approve", name, ref flags @ ..] => {
                let selector = |pair: &[&str]| match *pair {
                    ["--resource", selector] => Some(ResourceKey::from_selector(selector)?.selector()),
                    _ => None,
                };
                Self::ApproveSwap {
                    rollout: qualified(name)?,
                    resources: flags.chunks(2).map(selector).collect::<Option<_>>()?,
                }
            }
            ["unfreeze", ref ids @ ..] if !ids.is_empty() && !ids.iter().any(|id| id.starts_with('-')) => {
                Self::Unfreeze { freezes: ids.iter().map(|id| (*id).to_owned()).collect() }
            }
            ["appset", "approve", name] => Self::ApproveChanges { application_set: qualified(name)? },
            ["app", "confirm-deletion", name, ref flags @ ..] if matches!(flags, [] | ["--not-moved"]) => {
                Self::ConfirmDeletion { application: qualified(name)?, not_moved: !flags.is_empty() }
            }
            ["app", "delete-resource", name, ref flags @ ..] => {
                Self::DeleteResource { application: qualified(name)?, resource: resource_of_flags(flags)? }
            }
            ["app", "patch", name, "--type", "merge", "--patch", patch]
                if patch == format!(r#"{{"metadata":{{"annotations":{{"{SKIP_RECONCILE_ANNOTATION}":null}}}}}}"#) =>
            {
                Self::UnpauseApplication { application: qualified(name)? }
            }
            ["cluster", "set", name, "--remove-annotation", SKIP_RECONCILE_ANNOTATION] => {
                Self::UnpauseCluster { cluster: name.to_owned() }
            }
            _ => return None,
        })
    }
}

fn qualified(name: &str) -> Option<NamespacedName> {
    name.split_once('/').map(|(namespace, name)| NamespacedName::new(namespace, name))
}

fn sync(application: NamespacedName, flags: &[&str]) -> Option<SuggestedAction> {
    let (mut prune, mut force, mut sync_options, mut resources) = (false, false, Vec::new(), Vec::new());
    let mut flags = flags.iter().copied();
    while let Some(flag) = flags.next() {
        match flag {
            "--prune" => prune = true,
            "--force" => force = true,
            "--override" => sync_options.push(OVERRIDE_OPTION),
            "--approve-prune" => sync_options.push(APPROVE_PRUNE_OPTION),
            "--resource" => resources.push(ResourceKey::from_selector(flags.next()?)?),
            _ => return None,
        }
    }
    Some(SuggestedAction::Sync { application, prune, force, sync_options, resources })
}

fn resource_of_flags(flags: &[&str]) -> Option<ResourceKey> {
    let mut key = ResourceKey::default();
    for pair in flags.chunks(2) {
        let (field, value) = match *pair {
            ["--group", value] => (&mut key.group, value),
            ["--kind", value] => (&mut key.kind, value),
            ["--resource-namespace", value] => (&mut key.namespace, value),
            ["--resource-name", value] => (&mut key.name, value),
            _ => return None,
        };
        value.clone_into(field);
    }
    (!key.kind.is_empty() && !key.name.is_empty()).then_some(key)
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use windlass_decide::status::blockers::deletion_command;

    use super::*;

    #[test]
    fn an_action_has_every_part_of_its_command() {
        let shop = json!({"namespace": "argocd", "name": "shop"});
        let claim = json!({"group": "", "kind": "PersistentVolumeClaim", "namespace": "shop", "name": "data"});
        let role = json!({"group": "rbac", "kind": "ClusterRole", "namespace": "", "name": "shop:read"});
        let deletion =
            deletion_command(&NamespacedName::new("argocd", "shop"), &serde_json::from_value(claim.clone()).unwrap());
        for (command, expected) in [
            (
                "windlass app sync argocd/shop --force --override",
                json!({"type": "Sync", "application": shop, "prune": false, "force": true, "syncOptions": ["Override=true"], "resources": []}),
            ),
            (
                "windlass app sync argocd/shop --prune --approve-prune --resource :PersistentVolumeClaim:shop/data --resource rbac:ClusterRole:shop:read",
                json!({"type": "Sync", "application": shop, "prune": true, "force": false, "syncOptions": ["ApprovePrune=true"], "resources": [claim, role]}),
            ),
            ("windlass rollout resume argocd/shop", json!({"type": "Decide", "rollout": shop, "decision": "resume"})),
            ("windlass unfreeze 0a 1b", json!({"type": "Unfreeze", "freezes": ["0a", "1b"]})),
            ("windlass appset approve argocd/shop", json!({"type": "ApproveChanges", "applicationSet": shop})),
            (
                "windlass app confirm-deletion argocd/shop --not-moved",
                json!({"type": "ConfirmDeletion", "application": shop, "notMoved": true}),
            ),
            (deletion.as_str(), json!({"type": "DeleteResource", "application": shop, "resource": claim})),
            (
                "windlass cluster set east --remove-annotation argocd.argoproj.io/skip-reconcile",
                json!({"type": "UnpauseCluster", "cluster": "east"}),
            ),
        ] {
            assert_eq!(json!(SuggestedAction::of(command)), expected, "{command}");
        }
    }

    #[test]
    fn an_action_has_the_name_that_its_command_quotes() {
        let application = NamespacedName::new("argocd", "shop");
        let resource = ResourceKey { kind: "Role".into(), name: "it's --group $TEAM".into(), ..Default::default() };
        let command = deletion_command(&application, &resource);
        assert_eq!(SuggestedAction::of(&command), Some(SuggestedAction::DeleteResource { application, resource }));
    }

    #[test]
    fn a_command_with_an_unknown_part_has_no_action() {
        for command in [
            "windlass app sync argocd/shop --replace",
            "windlass app sync argocd/shop --resource",
            "windlass app sync shop",
            "windlass-agent sync argocd/shop",
            "windlass rollout explain argocd/shop-2",
            "windlass unfreeze",
            "windlass unfreeze --all",
            "windlass app delete-resource argocd/shop --kind Secret",
            "windlass app patch argocd/shop --type merge --patch '{}'",
            "windlass cluster set east --remove-annotation other",
        ] {
            assert_eq!(SuggestedAction::of(command), None, "{command}");
        }
    }
}
