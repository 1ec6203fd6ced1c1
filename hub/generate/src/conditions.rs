//! Builds `status.conditions` of an ApplicationSet, with Argo CD's types, reasons and messages.

use serde::{Deserialize, Serialize};

use super::GeneratorRun;

/// A status condition of an ApplicationSet. Unlike an Application condition, it has a True or False status.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ApplicationSetCondition {
    /// `ErrorOccurred`, `ParametersGenerated`, `ResourcesUpToDate` or `RolloutProgressing`.
    #[serde(rename = "type")]
    pub kind: String,
    /// `True`, `False` or `Unknown`.
    pub status: String,
    /// A machine-readable reason in CamelCase.
    pub reason: String,
    /// A human-readable description.
    pub message: String,
    /// The time of the last transition in RFC 3339 format. It is set when the condition is stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_transition_time: Option<String>,
}

impl ApplicationSetCondition {
    /// Creates a condition without a transition time, which is set when the condition is stored.
    #[must_use]
    pub fn new(kind: &str, status: bool, reason: &str, message: impl Into<String>) -> Self {
        Self {
            kind: kind.to_owned(),
            status: if status { "True" } else { "False" }.to_owned(),
            reason: reason.to_owned(),
            message: message.into(),
            last_transition_time: None,
        }
    }
}

/// Returns the ErrorOccurred, ParametersGenerated and ResourcesUpToDate conditions for a generator run, in Argo CD's
/// order.
#[must_use]
pub fn conditions(run: &GeneratorRun) -> Vec<ApplicationSetCondition> {
    const ERROR: &str = "ErrorOccurred";
    const PARAMETERS: &str = "ParametersGenerated";
    const RESOURCES: &str = "ResourcesUpToDate";
    const UP_TO_DATE: &str = "ApplicationSetUpToDate";
    const DONE: &str = "All applications have been generated successfully";
    const PARAMETERS_DONE: &str = "Successfully generated parameters for all Applications";

    let condition = |kind, status, reason, message: &str| ApplicationSetCondition::new(kind, status, reason, message);
    match (&run.result, run.refused.as_slice()) {
        (Ok(_), []) => {
            let unmatched = no_cluster_message(run);
            let done = unmatched.as_deref().unwrap_or(DONE);
            vec![
                condition(ERROR, false, UP_TO_DATE, done),
                condition(PARAMETERS, true, PARAMETERS, unmatched.as_deref().unwrap_or(PARAMETERS_DONE)),
                condition(RESOURCES, true, UP_TO_DATE, done),
            ]
        }
        (Ok(_), [refused, others @ ..]) => {
            // Report only the first error, to keep the status small.
            let more = if others.is_empty() { String::new() } else { format!(" (and {} more)", others.len()) };
            let message = format!("{refused}{more}");
            vec![
                condition(ERROR, true, refused.reason(), &message),
                condition(PARAMETERS, true, PARAMETERS, PARAMETERS_DONE),
                condition(RESOURCES, false, ERROR, &message),
            ]
        }
        (Err(error), _) => {
            let message = error.to_string();
            let parameters = match error.application() {
                Some(_) => condition(PARAMETERS, true, PARAMETERS, PARAMETERS_DONE),
                None => condition(PARAMETERS, false, ERROR, &message),
            };
            vec![
                condition(ERROR, true, error.reason(), &message),
                parameters,
                condition(RESOURCES, false, ERROR, &message),
            ]
        }
    }
}

/// Returns a message if the run generated no Applications and one of its cluster generators matched no cluster.
fn no_cluster_message(run: &GeneratorRun) -> Option<String> {
    if !run.unchanged.is_empty() || !run.result.as_ref().is_ok_and(Vec::is_empty) {
        return None;
    }
    let unmatched = run.counts.iter().find(|it| it.count == 0 && it.generator.ends_with(".clusters"))?;
    Some(format!(
        "No Applications were generated because no cluster matches {}. Check its selector and the labels of your clusters",
        unmatched.generator
    ))
}
