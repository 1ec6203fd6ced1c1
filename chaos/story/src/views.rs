//! The parts of Applications and Rollouts that the promises read, parsed from the hub's API.

use serde_json::Value;

use crate::blueprint::{STORE_PREFIX, tenant_of};

/// Returns the string at a JSON pointer, or an empty string.
pub(crate) fn text<'a>(value: &'a Value, pointer: &str) -> &'a str {
    value.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}

/// Returns the array at a JSON pointer, or an empty one.
pub(crate) fn items<'a>(value: &'a Value, pointer: &str) -> &'a [Value] {
    value.pointer(pointer).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

pub(crate) fn number(value: &Value, pointer: &str) -> u64 {
    value.pointer(pointer).and_then(Value::as_u64).unwrap_or_default()
}

/// The status of an Application.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ApplicationView {
    pub(crate) sync: String,
    pub(crate) health: String,
    /// The commit and the destination that the cluster was compared with.
    pub(crate) commit: String,
    pub(crate) cluster: String,
    pub(crate) namespace: String,
    pub(crate) operation: String,
    pub(crate) is_dry_run: bool,
    pub(crate) is_deleting: bool,
    /// The Helm value in the newest entry of `status.history`.
    pub(crate) deployed_side: Option<String>,
    pub(crate) waits_for_dependency: bool,
    pub(crate) conditions: Vec<String>,
    /// The reasons of the blockers.
    pub(crate) blockers: Vec<String>,
}

impl ApplicationView {
    pub(crate) fn of(object: &Value) -> Self {
        let field = |pointer| text(object, pointer).to_owned();
        // The message of a disconnection contains its duration, which would be a change in every second.
        let condition = |it: &Value| {
            let message = text(it, "/message").split(" since ").next().unwrap_or_default();
            format!("{}: {message}", text(it, "/type"))
        };
        Self {
            sync: field("/status/sync/status"),
            health: field("/status/health/status"),
            commit: field("/status/sync/revision"),
            cluster: field("/status/sync/comparedTo/destination/name"),
            namespace: field("/status/sync/comparedTo/destination/namespace"),
            operation: field("/status/operationState/phase"),
            is_dry_run: object.pointer("/status/operationState/operation/sync/dryRun") == Some(&Value::Bool(true)),
            is_deleting: object.pointer("/metadata/deletionTimestamp").is_some(),
            deployed_side: (items(object, "/status/history").last())
                .and_then(|entry| Some(entry.pointer("/source/helm/valuesObject/side")?.as_str()?.to_owned())),
            waits_for_dependency: items(object, "/status/dependencies")
                .iter()
                .any(|it| text(it, "/state") == "Waiting"),
            conditions: items(object, "/status/conditions").iter().map(condition).collect(),
            blockers: items(object, "/status/blockers").iter().map(|it| text(it, "/reason").to_owned()).collect(),
        }
    }
}

/// The status of a Rollout that has steps.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RolloutView {
    pub(crate) owner: String,
    pub(crate) number: u64,
    pub(crate) commit: String,
    pub(crate) phase: String,
    pub(crate) step: String,
    pub(crate) waiting_for: String,
    pub(crate) is_paused: bool,
    /// Whether any Application has received the change.
    pub(crate) is_released: bool,
    /// The tenants whose Applications are members, have failed, and are named as exceptions.
    pub(crate) members: Vec<String>,
    pub(crate) failed: Vec<String>,
    pub(crate) exceptions: Vec<String>,
    /// The number of members that a newer rollout has updated or that were unreachable.
    pub(crate) passed_over: u64,
    pub(crate) message: String,
}

impl RolloutView {
    /// Returns `None` for a Rollout without steps, such as that of the parent.
    pub(crate) fn of(object: &Value) -> Option<Self> {
        let field = |pointer| text(object, pointer).to_owned();
        let tenants = |pointer| {
            items(object, pointer).iter().filter_map(|it| tenant_of(it.as_str()?)).map(str::to_owned).collect()
        };
        let members = items(object, "/spec/steps").iter().flat_map(|step| items(step, "/members"));
        Some(Self {
            owner: field("/spec/owner/name"),
            number: object.pointer("/status/number")?.as_u64()?,
            commit: field("/spec/revision"),
            phase: field("/status/phase"),
            step: field("/status/stepName"),
            waiting_for: field("/status/waitingFor"),
            is_released: object.pointer("/status/released") == Some(&Value::Bool(true)),
            is_paused: !text(object, "/status/pausedBy").is_empty(),
            members: members.filter_map(|it| tenant_of(text(it, "/application/name"))).map(str::to_owned).collect(),
            failed: tenants("/status/failed"),
            exceptions: tenants("/status/exceptions"),
            passed_over: number(object, "/status/superseded") + number(object, "/status/unreached"),
            message: field("/status/message"),
        })
    }

    pub(crate) fn is_finished(&self) -> bool {
        matches!(self.phase.as_str(), "Succeeded" | "RolledBack" | "Aborted" | "Superseded")
    }

    pub(crate) fn has_succeeded(&self) -> bool {
        self.phase == "Succeeded"
    }

    pub(crate) fn awaits_approval(&self) -> bool {
        !self.is_finished() && self.waiting_for == "Approval"
    }

    /// Returns whether the rollout will change without a user.
    pub(crate) fn is_moving(&self) -> bool {
        !self.is_finished() && !self.is_paused && matches!(self.waiting_for.as_str(), "" | "Health" | "Soak" | "Checks")
    }

    pub(crate) fn is_of_shop(&self) -> bool {
        self.owner != "database" && !self.owner.starts_with(STORE_PREFIX)
    }
}
