//! Invariant L: a step that misses more updated clusters than `maxLost` allows updates no further cluster.

use std::collections::{BTreeMap, BTreeSet};

use windlass_model::ids::NamespacedName;
use windlass_rollout::{Event, EventKind, RolloutId};

use super::{Checked, Oracle, Rule, ensure};
use crate::{
    git::Content,
    policy::ScopeKind,
    world::{Mode, World},
};

/// The healthy releases that were sent to a connected agent, each with its rollout and step.
pub(super) type Sent = BTreeMap<NamespacedName, (Content, (RolloutId, usize))>;

/// Returns whether only the loss of its connection can keep an Application from verifying a release.
fn is_undisturbed(world: &World, name: &NamespacedName) -> bool {
    let cluster = world.cluster(name);
    cluster.mode == Mode::Managed && !cluster.is_denied && cluster.site.is_none() && cluster.outage_since.is_none()
}

impl Oracle {
    pub(super) fn forget_disturbed(&mut self, world: &World) {
        self.sent.retain(|name, (content, _)| {
            world.applications.get(name).is_some_and(|it| it.released == Some(*content)) && is_undisturbed(world, name)
        });
    }

    /// Checks the releases that [`Self::check_transition`] has just recorded.
    pub(crate) fn check_losses(
        &mut self,
        world: &World,
        events: &[Event],
        deploys: &[(NamespacedName, Content)],
    ) -> Checked {
        let Some(most) = world.max_lost.filter(|_| world.policy.kind != ScopeKind::RollingSync) else { return Ok(()) };
        if events.iter().any(|event| matches!(event.kind, EventKind::Requested(..))) {
            self.sent.clear();
        }
        for (name, content) in deploys {
            let release = self.history(world, name).releases.last().filter(|it| !it.is_late);
            let Some(by) = release.and_then(|it| it.by).filter(|by| !self.promoted.contains(by)) else { continue };
            let away = self.sent.iter().filter(|(name, (_, it))| *it == by && world.cluster(name).away_since.is_some());
            let away: BTreeSet<usize> = away.map(|(name, _)| world.applications[name].place.cluster).collect();
            ensure!(away.len() <= most, Rule::Loss, "{name} is updated although its step misses the clusters {away:?}");
            let is_good = world.git.faults(*content).next().is_none();
            if is_good && is_undisturbed(world, name) && world.cluster(name).away_since.is_none() {
                self.sent.insert(name.clone(), (*content, by));
            }
        }
        Ok(())
    }
}
