//! Separates the failures that a Rollout is responsible for from those that an Application had before.

use std::borrow::Cow;

use windlass_model::{ids::NamespacedName, status::HealthStatus};
use windlass_protocol::message::AssignmentReceipt;

use crate::{
    legacy::{GatesRecord, Stage},
    state::{AssignmentRecord, State},
};

impl GatesRecord {
    /// Returns the status report with only the health problems that this Rollout is responsible for. During a rollback,
    /// resources that were already unhealthy are ignored.
    pub(crate) fn without_preexisting_failures<'a>(
        &self,
        application: &NamespacedName,
        receipt: &'a AssignmentReceipt,
    ) -> Cow<'a, AssignmentReceipt> {
        let Some(release) = self.excused.get(application) else { return Cow::Borrowed(receipt) };
        let health = if self.is_rolling_back() { release.new_health } else { release.health };
        let message = if health == HealthStatus::Healthy { String::new() } else { release.message.clone() };
        Cow::Owned(AssignmentReceipt { health, worst_health: release.worst_health, message, ..receipt.clone() })
    }

    /// Returns whether a resource is Degraded that was not unhealthy before the change. Resources that were already
    /// unhealthy have until the deadline to recover.
    pub(in crate::legacy) fn is_newly_degraded(
        &self,
        application: &NamespacedName,
        receipt: &AssignmentReceipt,
    ) -> bool {
        self.excused.get(application).map_or(receipt.health, |release| release.new_health) == HealthStatus::Degraded
    }

    /// Returns whether all unhealthy resources of an Application were already unhealthy before the change.
    pub(in crate::legacy) fn has_only_preexisting_failures(&self, application: &NamespacedName) -> bool {
        self.excused.get(application).is_some_and(|release| release.new_health == HealthStatus::Healthy)
    }
}

impl State {
    /// Returns whether an Application's last Rollout succeeded and left it with only pre-existing failures.
    pub(in crate::legacy) fn succeeded_with_preexisting_failures(
        &self,
        application: &NamespacedName,
        record: &AssignmentRecord,
    ) -> bool {
        let gates = record.rollout.as_ref().and_then(|name| self.gates(name));
        gates.is_some_and(|gates| gates.stage == Stage::Succeeded && gates.has_only_preexisting_failures(application))
    }
}
