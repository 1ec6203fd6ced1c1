//! The view of the fields of a Rollout's explanation that concern rollbacks.

use super::view;

view! {
    /// The field `status.rollback` of a RolloutExplanation.
    pub struct RollbackRef<'a> {
        /// Returns the steps in which Applications run the rollout's version, or are still returning from it.
        running_in: Vec<&'a str> = "runningIn",
        /// Returns the Applications whose rollback waits for a sync window.
        queued: ApplicationNamesRef<'a> = "queued",
        /// Returns the effect of the rollback that the request's parameter `preview` names.
        preview: Option<RollbackPreviewRef<'a>> = "preview",
    }
}

impl<'a> RollbackRef<'a> {
    /// Returns the field of a whole RolloutExplanation object. A Rollout without steps has none.
    #[must_use]
    pub fn of(explanation: &'a serde_json::Value) -> Option<Self> {
        explanation.get("status")?.get("rollback").map(Self::new)
    }
}

view! {
    /// The effect that a rollback would have now.
    pub struct RollbackPreviewRef<'a> {
        steps: Vec<StepRollbackRef<'a>> = "steps",
        queued: ApplicationNamesRef<'a> = "queued",
        /// Returns the Applications that keep their version although one of their dependencies returns.
        dependants: ApplicationNamesRef<'a> = "dependants",
        /// Returns the deleted Applications, which a rollback does not create again.
        deleted: ApplicationNamesRef<'a> = "deleted",
    }
}

view! {
    /// The Applications of one step, grouped by what a rollback does to them.
    pub struct StepRollbackRef<'a> {
        name: &'a str = "name",
        groups: Vec<RollbackGroupRef<'a>> = "groups",
    }
}

view! {
    /// Applications that run one revision.
    pub struct RollbackGroupRef<'a> {
        from: &'a str = "from",
        /// Returns the revision that the Applications return to, or `None` if they stay.
        to: Option<&'a str> = "to",
        /// Returns whether the Applications that stay have yet to apply their revision.
        is_pending: bool = "pending",
        applications: u64 = "applications",
    }
}

view! {
    /// A number of Applications, and the names of some of them.
    pub struct ApplicationNamesRef<'a> {
        count: u64 = "count",
        names: Vec<&'a str> = "names",
    }
}
