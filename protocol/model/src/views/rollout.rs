//! The view of a Rollout.

use serde_json::Value;

use super::{MetadataRef, OpenEnum, view};
use crate::resource::{RolloutCause, RolloutPhase, WaitingFor};

view! {
    /// A Rollout.
    pub struct RolloutRef<'a> {
        metadata: MetadataRef<'a> = "metadata",
        spec: RolloutSpecRef<'a> = "spec",
        status: RolloutStatusRef<'a> = "status",
    }
}

impl RolloutRef<'_> {
    /// Returns the Rollout's name as `namespace/name`.
    #[must_use]
    pub fn qualified_name(self) -> String {
        format!("{}/{}", self.metadata().namespace(), self.metadata().name())
    }

    /// Returns whether the phase is final. An unknown phase is not.
    #[must_use]
    pub fn is_finished(self) -> bool {
        self.status().phase().known().is_some_and(RolloutPhase::is_final) || !self.status().finished_at().is_empty()
    }
}

view! {
    /// The `spec` of a Rollout. [`RolloutSpec`](crate::resource::RolloutSpec) describes its fields.
    pub struct RolloutSpecRef<'a> {
        owner_kind: &'a str = "ownerKind",
        owner: NameRef<'a> = "owner",
        cause: OpenEnum<'a, RolloutCause> = "cause",
        revision: &'a str = "revision",
        steps: Vec<RolloutStepRef<'a>> = "steps",
    }
}

impl<'a> RolloutSpecRef<'a> {
    /// Returns the listed members of all steps. A very large step lists only its first members.
    pub fn members(self) -> impl Iterator<Item = RolloutMemberRef<'a>> {
        self.steps().into_iter().flat_map(RolloutStepRef::members)
    }
}

view! {
    /// A reference to a namespaced object.
    pub struct NameRef<'a> {
        namespace: &'a str = "namespace",
        name: &'a str = "name",
    }
}

impl NameRef<'_> {
    /// Returns the reference as `namespace/name`, or an empty string if it is missing. The JSON may be such a string.
    #[must_use]
    pub fn qualified(self) -> String {
        match self.as_json() {
            Value::Null => String::new(),
            Value::String(text) => text.clone(),
            _ => format!("{}/{}", self.namespace(), self.name()),
        }
    }
}

view! {
    /// An entry of a Rollout's `spec.steps`.
    pub struct RolloutStepRef<'a> {
        members: Vec<RolloutMemberRef<'a>> = "members",
    }
}

view! {
    /// An Application in a step. [`RolloutMember`](crate::resource::RolloutMember) describes its fields.
    pub struct RolloutMemberRef<'a> {
        application: NameRef<'a> = "application",
        cluster: &'a str = "cluster",
        digest: &'a str = "digest",
        previous: &'a str = "previous",
    }
}

view! {
    /// The `status` of a Rollout.
    pub struct RolloutStatusRef<'a> {
        /// Returns the phase, which is missing immediately after the Rollout is created.
        phase: OpenEnum<'a, RolloutPhase> = "phase",
        /// Returns the position among the rollouts of one owner and repository. A Rollout without steps has none.
        number: Option<u64> = "number",
        repository: &'a str = "repository",
        /// Returns the one-based position of the current step.
        step: Option<u64> = "step",
        steps: Option<u64> = "steps",
        /// Returns the name of the current step, or `None` for a Rollout without steps.
        step_name: Option<&'a str> = "stepName",
        step_names: Vec<&'a str> = "stepNames",
        members: u64 = "members",
        /// Returns the number of Applications that are synced and healthy at the new revision.
        verified: Option<u64> = "proven",
        /// Returns the number of Applications that wait for a manual sync.
        manual: u64 = "manual",
        superseded: u64 = "superseded",
        failed: Vec<&'a str> = "failed",
        /// Returns the Applications that a succeeded rollout has not verified.
        exceptions: Vec<&'a str> = "exceptions",
        /// Returns whether any Application has received the change.
        is_released: bool = "released",
        /// Returns the cause of the wait, which an unfinished, numbered rollout has unless it is rolling back.
        waiting_for: OpenEnum<'a, WaitingFor> = "waitingFor",
        paused_by: &'a str = "pausedBy",
        /// Returns the description of the progress, with the suggested commands.
        message: &'a str = "message",
        /// Returns the message without the commands. Only a numbered rollout has it.
        why: &'a str = "why",
        finished_at: &'a str = "finishedAt",
        decisions: Vec<DecisionRef<'a>> = "decisions",
        /// Returns the results of the steps that have passed.
        evidence: Vec<PassedStepRef<'a>> = "evidence",
        unaffected_steps: Vec<&'a str> = "unaffectedSteps",
    }
}

view! {
    /// An entry of a Rollout's `status.evidence`.
    pub struct PassedStepRef<'a> {
        step: &'a str = "step",
        /// Returns `Verified`, `Waived` or `Untested`.
        result: &'a str = "result",
        at: &'a str = "at",
        revision: &'a str = "revision",
        applications: u64 = "applications",
        clusters: Vec<&'a str> = "clusters",
        checks: Vec<&'a str> = "checks",
        summary: &'a str = "summary",
    }
}

view! {
    /// A decision that a user has made about a Rollout.
    pub struct DecisionRef<'a> {
        /// Returns the value of the decision annotation, such as `approve` or `rollback-to`.
        decision: &'a str = "decision",
        by: &'a str = "by",
    }
}
