//! The steps of an Application's history. A failure prints them in the format of `histories.yaml`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::manifests::{HOOK, Manifests, RESOURCES};

/// The steps of each history, by its name.
pub(super) type Histories = BTreeMap<String, Vec<Step>>;

/// Changes to the manifests. A key is `RESOURCE` or `RESOURCE.FIELD` of `resources.yaml`, and `null` removes it.
pub(super) type Edits = BTreeMap<String, Value>;

/// One action that is taken for both products. Once the Application exists, each step is a round.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub(super) enum Step {
    Commit(Edits),
    /// Deploys the current manifests with another tool, before the Application exists.
    Install(Tool),
    /// Creates the Application, or changes its sync policy.
    Application(Policy),
    /// Changes the field `RESOURCE.FIELD` in the cluster.
    Hotfix {
        by: HotfixMethod,
        field: String,
        value: Value,
    },
    /// Deletes a resource in the cluster.
    Delete(String),
    /// Creates or deletes an autoscaler of the Deployment.
    Autoscaler(bool),
    /// Scales the Deployment through its subresource, as autoscalers do.
    Scale(u64),
    Webhook(Webhook),
    /// Runs `argocd app` with this subcommand and these flags.
    Argocd(String),
    /// Waits for an event, and commits the edits in `meanwhile` while the affected processes are down.
    Await {
        event: Event,
        #[serde(default, skip_serializing_if = "Edits::is_empty")]
        meanwhile: Edits,
    },
}

impl Step {
    /// Returns the step's edits, if it makes a commit.
    pub(super) fn edits(&self) -> Option<&Edits> {
        let (Self::Commit(edits) | Self::Await { meanwhile: edits, .. }) = self else { return None };
        Some(edits).filter(|edits| !edits.is_empty())
    }
}

/// An event that affects all Applications.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Event {
    NewAgentPod,
    /// Adds the field `bucket.backup` to the CRD.
    CrdUpgrade,
    Reenrolment,
    NewLeader,
}

impl Event {
    /// The events in the order in which they happen. It is fixed, so that a history can be played without the others.
    pub(super) const ALL: [Self; 4] = [Self::NewAgentPod, Self::CrdUpgrade, Self::Reenrolment, Self::NewLeader];
}

/// The tool that deployed the resources before the Application.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Tool {
    Kubectl,
    Helm,
    ArgoCd,
    /// A backup tool that restores resources of Argo CD, with their annotations but without their field managers.
    Restore,
    /// A field manager of this name that creates the resources.
    Creator(String),
    /// A field manager of this name that uses server-side apply.
    Applier(String),
}

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum HotfixMethod {
    Apply,
    ServerSideApply,
    Patch,
    /// A patch by a field manager that neither product knows.
    Script,
    Replace,
    /// `app patch-resource` of the product's own CLI.
    PatchResource,
}

/// The behaviour of the admission webhook in the Application's namespace.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Webhook {
    #[default]
    Absent,
    /// Adds a field to the Deployment.
    Adds,
    /// Replaces the Deployment's image.
    Rewrites,
    /// Cannot be reached, so that writes fail.
    Down,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Policy {
    pub(super) sync: SyncMode,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) options: Vec<String>,
    /// The `RESOURCE.FIELD` in `ignoreDifferences`. It must not be inside a list.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) ignore: Option<String>,
}

/// When an Application syncs. Both automated modes prune.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum SyncMode {
    #[default]
    Manual,
    Automated,
    SelfHeal,
}

/// The inputs of both products after some steps of a history.
#[derive(Debug, Default)]
pub(super) struct Inputs {
    pub(super) steps: Vec<Step>,
    pub(super) manifests: Manifests,
    /// The resources, apart from the hook, whose manifests the last step changed.
    pub(super) changed_resources: Vec<&'static str>,
    pub(super) policy: Policy,
    pub(super) has_application: bool,
    pub(super) has_autoscaler: bool,
    pub(super) webhook: Webhook,
}

impl Inputs {
    pub(super) fn push(&mut self, step: Step) {
        let before = self.manifests.clone();
        match &step {
            Step::Commit(edits) | Step::Await { meanwhile: edits, .. } => {
                for (target, value) in edits {
                    self.manifests.edit(target, value);
                }
            }
            Step::Application(policy) => {
                self.policy = policy.clone();
                self.has_application = true;
            }
            Step::Autoscaler(exists) => self.has_autoscaler = *exists,
            Step::Webhook(webhook) => self.webhook = *webhook,
            Step::Install(_) | Step::Hotfix { .. } | Step::Delete(_) | Step::Scale(_) | Step::Argocd(_) => {}
        }
        let is_changed = |name: &&str| *name != HOOK && before.field(name) != self.manifests.field(name);
        self.changed_resources = RESOURCES.keys().map(String::as_str).filter(is_changed).collect();
        self.steps.push(step);
    }

    /// Returns the edits of the last step, if it made a commit.
    pub(super) fn last_edits(&self) -> Option<&Edits> {
        self.steps.last()?.edits()
    }

    /// Returns whether the last step ran `argocd app` with this subcommand or flag.
    pub(super) fn ran(&self, word: &str) -> bool {
        matches!(self.steps.last(), Some(Step::Argocd(command)) if command.split(' ').any(|found| found == word))
    }

    /// Returns whether the Application or the resource's annotation has a sync option.
    pub(super) fn has_option(&self, resource: &str, option: &str) -> bool {
        let annotation = self.manifests.field(&format!("{resource}.options")).as_str().unwrap_or_default();
        annotation.split(',').chain(self.policy.options.iter().map(String::as_str)).any(|found| found == option)
    }
}
