//! Invariant: from a restore until a user resumes, no agent stores a release, an operation or a deletion that it did not
//! have before.

use std::collections::{BTreeMap, BTreeSet};

use windlass_model::ids::NamespacedName;
use windlass_protocol::{
    message::{Assignment, Cascade},
    session::DesiredChange,
    sync_rules::SyncRules,
};

use super::InvariantViolation;

/// The assignments that the agents had at the restore, by cluster name. It is empty at all other times.
#[derive(Debug, Default)]
pub(crate) struct Restores {
    agents: BTreeMap<String, WatchedAgent>,
}

#[derive(Debug)]
pub(crate) struct WatchedAgent {
    pub(crate) assignments: BTreeMap<NamespacedName, Assignment>,
    /// The Applications to check, or `None` for all. A reverted hub may add Applications before it notices the loss.
    pub(crate) only: Option<BTreeSet<NamespacedName>>,
}

impl Restores {
    pub(crate) fn watch(&mut self, cluster: &str, agent: WatchedAgent) {
        self.agents.insert(cluster.to_owned(), agent);
    }

    /// Stops checking the agent of a reverted hub, because without its disk it has no history to present.
    pub(crate) fn disk_lost(&mut self, cluster: &str) {
        self.agents.retain(|name, agent| name != cluster || agent.only.is_none());
    }

    /// Checks a change that an agent is about to store.
    pub(crate) fn stored(&self, cluster: &str, change: &DesiredChange) -> Result<(), InvariantViolation> {
        let Some(agent) = self.agents.get(cluster) else { return Ok(()) };
        let is_checked = |name: &NamespacedName| agent.only.as_ref().is_none_or(|only| only.contains(name));
        if let Some(it) =
            change.tombstones.iter().find(|it| it.cascade != Cascade::Orphan && is_checked(&it.application))
        {
            return Err(finding(format!("the agent of {cluster} got the deletion of {}", it.application)));
        }
        for (name, new) in change.assignments.iter().filter(|(name, _)| is_checked(name)) {
            let old = agent.assignments.get(name);
            if new.operation.is_some() || old.is_none_or(|old| !has_same_effect(old, new)) {
                return Err(finding(format!("the agent of {cluster} had {old:?}, and got {new:?}")));
            }
        }
        Ok(())
    }
}

fn has_same_effect(old: &Assignment, new: &Assignment) -> bool {
    let effect = |it: &Assignment| {
        let bundle = it.released.as_ref().map(|bundle| bundle.digest);
        let attempt = (it.policy.parameters, it.policy.prune_approval.clone());
        (it.uid.clone(), bundle, it.namespace.clone(), SyncRules::of(&it.policy, ""), attempt)
    };
    effect(old) == effect(new)
}

const fn finding(message: String) -> InvariantViolation {
    let rule = "a hub that may be behind the fleet sends an agent nothing new until a user resumes";
    InvariantViolation { invariant: "a restore changes nothing", rule, message }
}
