//! Members that had sick objects before a Rollout came: what of their receipts is held against its change.

use std::borrow::Cow;

use windlass_protocol::{ids::NamespacedName, message::AssignmentReceipt, status::HealthStatus};

use super::{AssignmentRecord, GatesRecord, Stage, State};

impl GatesRecord {
    /// What a member says, without what the release does not answer for. Nobody expects a way back to mend what was sick before.
    pub(crate) fn charged<'a>(
        &self,
        application: &NamespacedName,
        receipt: &'a AssignmentReceipt,
    ) -> Cow<'a, AssignmentReceipt> {
        let Some(release) = self.excused.get(application) else { return Cow::Borrowed(receipt) };
        let health = if self.is_returning() { release.new_health } else { release.health };
        let message = if health == HealthStatus::Healthy { String::new() } else { release.message.clone() };
        Cow::Owned(AssignmentReceipt { health, worst_health: release.worst_health, message, ..receipt.clone() })
    }

    /// Whether an object is Degraded that was not sick before: the others have until the deadline to recover.
    pub(crate) fn is_newly_degraded(&self, application: &NamespacedName, receipt: &AssignmentReceipt) -> bool {
        self.excused.get(application).map_or(receipt.health, |release| release.new_health) == HealthStatus::Degraded
    }

    /// Whether nothing is sick on a member that was not before.
    pub(crate) fn is_as_before(&self, application: &NamespacedName) -> bool {
        self.excused.get(application).is_some_and(|release| release.new_health == HealthStatus::Healthy)
    }
}

impl State {
    /// Whether a member was sick before its last Rollout, which has succeeded all the same.
    pub(crate) fn was_sick_anyway(&self, application: &NamespacedName, record: &AssignmentRecord) -> bool {
        let gates = record.rollout.as_ref().and_then(|name| self.gates(name));
        gates.is_some_and(|gates| gates.stage == Stage::Succeeded && gates.is_as_before(application))
    }

    /// Whether all that is sick on a member was so before what it runs, by the last word of its agent.
    pub(crate) fn is_blameless(&self, application: &NamespacedName, record: &AssignmentRecord) -> bool {
        let gates = record.rollout.as_ref().and_then(|name| self.gates(name));
        let release = gates.and_then(|gates| gates.excused.get(application));
        release.is_some_and(|release| release.health == HealthStatus::Healthy)
    }
}
