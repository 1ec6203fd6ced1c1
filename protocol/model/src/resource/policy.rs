//! `windlass.io/v1alpha1` RolloutPolicy: the steps and gates with which changes are rolled out.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use windlass_formats::time::Millis;

use super::{FieldError, LabelSelector};

/// The annotation on an ApplicationSet, Application or AppProject that names the RolloutPolicy to follow. The policy
/// must be in the same namespace.
pub const ROLLOUT_POLICY_ANNOTATION: &str = "windlass.io/rollout-policy";
/// The RolloutPolicy annotation whose value `false` lets ApplicationSets and parents delete Applications without a rollout.
pub const GATE_DELETIONS_ANNOTATION: &str = "windlass.io/gate-deletions";
/// The field of a RolloutPolicy's `spec` whose value `false` lets a step deploy images that an earlier one has not verified.
pub const REQUIRE_VERIFIED_IMAGES: &str = "requireVerifiedImages";
/// The field of a RolloutPolicy's `spec` with its [`ConfirmConnection`].
pub const CONFIRM_CONNECTION: &str = "confirmConnection";
/// The Rollout annotation through which a user submits a [`Decision`]. The hub acts on it and then removes it.
pub const DECISION_ANNOTATION: &str = "windlass.io/decision";

/// The times within which an agent must open a new connection to a hub after a change, or else undo the change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfirmConnection {
    /// The time that an applied change gets to take effect. An earlier connection confirms nothing.
    pub after: Millis,
    /// The time for which the agent tries to connect.
    pub timeout: Millis,
}

impl ConfirmConnection {
    /// The shortest timeout. It leaves time for the fallback from QUIC to TCP.
    pub const TIMEOUT_MIN: Millis = Millis::from_secs(10);
    const AFTER_MIN: Millis = Millis::from_secs(1);
    /// The default timeout outlasts a restart of the hubs.
    const DEFAULT: Self = Self { after: Millis::from_secs(30), timeout: Millis::from_secs(300) };

    /// Parses the value of [`CONFIRM_CONNECTION`]. Returns `None` for `null`.
    ///
    /// # Errors
    /// Returns the first unknown or invalid field.
    pub fn read(value: &Value) -> Result<Option<Self>, FieldError> {
        let fields = match value {
            Value::Null => return Ok(None),
            Value::Object(fields) => fields,
            _ => {
                let message = "Invalid value: must be an object, such as {after: 30s, timeout: 5m}";
                return Err(FieldError::new(format!("spec.{CONFIRM_CONNECTION}"), message));
            }
        };
        let mut setting = Self::DEFAULT;
        for (name, value) in fields {
            let path = format!("spec.{CONFIRM_CONNECTION}.{name}");
            let (field, min) = match name.as_str() {
                "after" => (&mut setting.after, Self::AFTER_MIN),
                "timeout" => (&mut setting.timeout, Self::TIMEOUT_MIN),
                _ => return Err(FieldError::new(path, "Invalid value: the only fields are after and timeout")),
            };
            match value.as_str().and_then(Millis::parse_duration) {
                Some(duration) if duration >= min => *field = duration,
                _ if value.is_null() => {}
                _ => {
                    let message = format!("Invalid value: must be a duration of at least {}s", min.as_secs());
                    return Err(FieldError::new(path, message));
                }
            }
        }
        Ok(Some(setting))
    }
}

/// One step of a RolloutPolicy. An unset field falls back to the same field at the top level of `spec`, and then to its
/// built-in default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PolicyStep {
    /// The step name that is shown in status and used in commands.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// A label selector for the Clusters whose Applications are in this step.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clusters: Option<LabelSelector>,
    /// A label selector for the Applications in this step. A step without selectors takes all Applications that no
    /// earlier step took.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub applications: Option<LabelSelector>,
    /// A Cluster label key. The step is split into one step per value of that label.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub group_by: String,
    /// The values of the `group_by` label to roll out first, in this order.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub order: Vec<String>,
    /// The number of Applications in the step, as a number or a percentage of the fleet such as `10%`.
    #[serde(skip_serializing_if = "Value::is_null")]
    pub take: Value,
    /// Whether the step may select no Application.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub optional: Option<bool>,
    /// The maximum number of Applications to update at once, as a number or a percentage of the step.
    #[serde(skip_serializing_if = "Value::is_null")]
    pub max_update: Value,
    /// Whether a user must approve the step before it starts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub approval: Option<bool>,
    /// The time window in which the step may start.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub window: Option<StepWindow>,
    /// The duration for which all of the step's Applications must stay healthy before the next step starts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub soak: Option<String>,
    /// The duration for which each Application must be healthy without a restart of a container that the rollout started.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min_ready: Option<String>,
    /// The number of Applications that may fail before the Rollout fails.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_failures: Option<usize>,
    /// The number or percentage of updated clusters that may go silent before the step waits.
    #[serde(skip_serializing_if = "Value::is_null")]
    pub max_lost: Value,
    /// The time that an Application may stay unhealthy before it is considered failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deadline: Option<String>,
    /// The treatment of Applications whose agent is disconnected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unreachable: Option<Unreachable>,
    /// The action to take when more than `max_failures` Applications fail.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_failure: Option<OnFailure>,
    /// The Prometheus queries, HTTP probes and Jobs that must pass while the step soaks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checks: Option<Vec<PolicyCheck>>,
}

/// A check that agents run in their clusters during a soak: a Prometheus query with limits, an HTTP path that must
/// return 2xx, or a Job that must succeed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PolicyCheck {
    /// The name of the check, which must be unique within its step.
    pub name: String,
    /// The PromQL query.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub query: String,
    /// The lowest query result that passes.
    #[serde(skip_serializing_if = "Value::is_null")]
    pub min: Value,
    /// The highest query result that passes.
    #[serde(skip_serializing_if = "Value::is_null")]
    pub max: Value,
    /// The name of an endpoint in the agent configuration. The default is `prometheus`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub endpoint: String,
    /// The HTTP path to probe on the endpoint, including any query string.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub path: String,
    /// The treatment of a query that returns no data.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub no_data: Option<NoData>,
    /// The name of a Job template in the Application's manifests.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub job: String,
}

/// The treatment of a check whose query returns no data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum NoData {
    /// Pause the soak until the query returns data.
    #[default]
    Wait,
    /// Treat the check as passed.
    Pass,
}

/// The time window in which a rollout step may start, in the format of an AppProject sync window. It is also stored as
/// bincode, so no field may be skipped.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct StepWindow {
    /// The times at which the window opens, as a five-field cron expression.
    pub schedule: String,
    /// The duration for which the window stays open.
    pub duration: String,
    /// The time zone of the schedule. Empty means UTC.
    pub time_zone: String,
}

/// The treatment of a rollout's Applications whose agent is disconnected.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Unreachable {
    /// Continue without them. They get the change when their agent reconnects.
    #[default]
    Skip,
    /// Block the step until their agent reconnects.
    Wait,
}

/// The action to take when too many Applications in a rollout fail.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum OnFailure {
    /// Roll back all updated Applications to their previous revision.
    #[default]
    Rollback,
    /// Pause the rollout until a user decides what to do.
    Pause,
}

/// A user's action on a Rollout. It is also stored as bincode, so add variants only at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Decision {
    /// Starts the step that is waiting for approval.
    Approve,
    /// Skips the approval and soak of the current step. Its Applications must still become healthy.
    Promote,
    /// Stops all updates and rollbacks until [`Self::Resume`].
    Pause,
    Resume,
    /// Immediately rolls back all updated Applications to their previous revision.
    Rollback,
    /// Rolls out a failed or rolled-back change again, starting from the first step.
    Retry,
    /// Continues the current step without its stuck Applications. The others must still become healthy.
    Skip,
    /// Stops the rollout. Applications that are already updated keep the change.
    Abort,
    /// Updates all remaining Applications at once, as soon as one Application is healthy with the change.
    Emergency,
}

impl Decision {
    pub const ALL: [Self; 9] = [
        Self::Approve,
        Self::Promote,
        Self::Skip,
        Self::Pause,
        Self::Resume,
        Self::Rollback,
        Self::Abort,
        Self::Retry,
        Self::Emergency,
    ];

    /// Returns the decision's name in commands and in [`DECISION_ANNOTATION`].
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Approve => "approve",
            Self::Promote => "promote",
            Self::Pause => "pause",
            Self::Resume => "resume",
            Self::Rollback => "rollback",
            Self::Retry => "retry",
            Self::Skip => "skip",
            Self::Abort => "abort",
            Self::Emergency => "emergency",
        }
    }

    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|decision| decision.as_str() == text)
    }
}
