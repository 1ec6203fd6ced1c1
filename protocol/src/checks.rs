//! Rollout checks: Prometheus queries, HTTP probes and Jobs that agents run in their clusters while a step soaks.
//!
//! Agents only report the results. The hub compares them with the limits and decides what happens next.

use std::fmt;

use serde::{Deserialize, Serialize};
use windlass_formats::{
    added::{self, ReleasedForm},
    time::Millis,
};
use windlass_model::{
    ids::{Digest, Ordinal},
    job_checks::JobOutcome,
    manifest::ResourceKey,
};

/// The interval at which an agent repeats each check.
pub const CHECK_INTERVAL: Millis = Millis::from_secs(15);
/// The maximum number of characters of an error message or value in a check result, so that it fits into a status
/// report.
pub const CHECK_MESSAGE_MAX: usize = 120;
/// The number of consecutive results outside the limits that fails a check.
pub const CHECK_OUTSIDE_MAX: usize = 3;
/// The age at which a result is stale. By then, three newer results should have arrived.
pub const CHECK_RESULT_AGE_MAX: Millis = Millis(4 * CHECK_INTERVAL.0);
/// The name of the default endpoint for queries.
pub const PROMETHEUS: &str = "prometheus";
/// The text before a Job template's name in the `path` of Windlass 0.4.0. An HTTP path begins with a slash instead.
const JOB_PREFIX: &str = "job:";

/// The definition of a check that an agent runs: a Prometheus query, an HTTP path to probe, or a Job.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct CheckDefinition {
    /// The name of the check, which is unique within its step.
    pub name: String,
    /// Name of the endpoint in the agent's configuration.
    pub endpoint: String,
    /// The PromQL query. Empty for an HTTP probe.
    pub query: String,
    /// The HTTP path to probe. Empty for a Prometheus query.
    pub path: String,
    /// The name of the Job template to run. Such a check has no endpoint, query or path.
    #[serde(default, skip_serializing_if = "added::is_default", with = "added")]
    pub job: Option<String>,
}

impl CheckDefinition {
    /// Returns a check that runs a Job template.
    #[must_use]
    pub fn of_job(name: &str, template: &str) -> Self {
        Self { name: name.to_owned(), job: Some(template.to_owned()), ..Self::default() }
    }

    /// Returns the name of the Job template, if the check runs one.
    #[must_use]
    pub fn job(&self) -> Option<&str> {
        self.job.as_deref()
    }

    /// Returns the key of a list of checks. Another key starts the checks again, so it is the same in every version.
    #[must_use]
    pub fn key_of(checks: &[Self]) -> String {
        let released: Vec<Self> = checks.iter().map(Self::to_released).collect();
        // The checks contain only strings, so serialization cannot fail.
        Digest::of(&serde_json::to_vec(&released).unwrap_or_default()).short()
    }
}

impl ReleasedForm for CheckDefinition {
    fn to_released(&self) -> Self {
        match &self.job {
            Some(template) => Self { path: format!("{JOB_PREFIX}{template}"), job: None, ..self.clone() },
            None => self.clone(),
        }
    }

    fn into_current(self) -> Self {
        match self.path.strip_prefix(JOB_PREFIX) {
            Some(template) => Self { job: Some(template.to_owned()), path: String::new(), ..self },
            None => self,
        }
    }
}

windlass_formats::serde_with_released_form!(CheckDefinition);

/// Writes the checks of a rules document. Agents of 0.4.0 read the template of a Job only from the path.
pub(crate) fn serialize_for_agents<S: serde::Serializer>(
    lists: &std::collections::BTreeMap<String, Vec<CheckDefinition>>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let released = |list: &[CheckDefinition]| Vec::from_iter(list.iter().map(ReleasedForm::to_released));
    serializer.collect_map(lists.iter().map(|(key, list)| (key, released(list))))
}

/// The checks that an agent must run for one Application.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AssignedChecks {
    /// The key of the list of checks in [`ClusterRules::checks`](crate::rules::ClusterRules::checks). Many Applications
    /// share one list. If the list has a Job, the key also identifies the run: another key requests new Jobs.
    pub questions: String,
    /// The release ordinal that is being checked. The agent includes it in each result.
    pub ordinal: Ordinal,
}

/// The limits of a check. Only an air-gapped site receives them, because it measures the soak itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct CheckLimits {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max: Option<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub passes_without_data: bool,
}

/// Parses a limit or a result.
#[must_use]
pub fn parse_number(text: &str) -> Option<f64> {
    text.parse::<f64>().ok().filter(|number| !number.is_nan())
}

/// The result of running one check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CheckResult {
    /// The lowest and highest value that a query returned, in Prometheus' number format. They are equal for a single
    /// series.
    Values { lowest: String, highest: String },
    /// The HTTP status code of a probe.
    Status(u16),
    /// The query returned no data.
    NoData,
    /// The endpoint was unreachable or its response was unusable. Contains the error message.
    Unanswered(String),
    /// The state of a Job. Only hubs from state version 8 on request Jobs.
    Job(Box<JobResult>),
}

/// The state of the Job of one check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobResult {
    /// The [`AssignedChecks::questions`] that requested the Job.
    pub run: String,
    pub outcome: JobOutcome,
    /// The reason for the outcome, which never quotes the Job's log.
    pub message: String,
    /// The namespace of the Job. Like the name, it is empty until the Job is created.
    pub namespace: String,
    pub name: String,
}

impl JobResult {
    /// Returns a result without a Job, truncating the message to [`CHECK_MESSAGE_MAX`] characters.
    #[must_use]
    pub fn new(run: &str, outcome: JobOutcome, message: &str) -> Self {
        let message = message.chars().take(CHECK_MESSAGE_MAX).collect();
        Self { run: run.to_owned(), outcome, message, namespace: String::new(), name: String::new() }
    }

    /// Names the Job that was created.
    #[must_use]
    pub fn of_job(self, job: &ResourceKey) -> Self {
        Self { namespace: job.namespace.clone(), name: job.name.clone(), ..self }
    }
}

impl fmt::Display for JobResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let job = if self.name.is_empty() { "the Job".to_owned() } else { format!("Job {}", self.name) };
        match self.outcome {
            JobOutcome::Pending => write!(f, "{job} has not started"),
            JobOutcome::Running => write!(f, "{job} is running"),
            JobOutcome::Succeeded => write!(f, "{job} succeeded"),
            JobOutcome::Failed => write!(f, "{job} failed"),
            JobOutcome::Skipped => f.write_str("skipped"),
            JobOutcome::NoResult => write!(f, "{job} has no result"),
        }?;
        if self.message.is_empty() { Ok(()) } else { write!(f, ": {}", self.message) }
    }
}

impl CheckResult {
    /// Creates a failed result, truncating the error message to [`CHECK_MESSAGE_MAX`] characters.
    #[must_use]
    pub fn unanswered(why: &str) -> Self {
        Self::Unanswered(why.chars().take(CHECK_MESSAGE_MAX).collect())
    }

    /// Returns whether the result is within the limits, or `None` if it is no evidence either way. `apply` of state
    /// version 6 calls this, so its answers must not change.
    #[must_use]
    pub fn passes(&self, min: Option<&str>, max: Option<&str>, passes_without_data: bool) -> Option<bool> {
        match self {
            Self::Values { lowest, highest } => {
                let (lowest, highest) = parse_number(lowest).zip(parse_number(highest))?;
                let is_below = min.and_then(parse_number).is_some_and(|min| lowest < min);
                let is_above = max.and_then(parse_number).is_some_and(|max| highest > max);
                Some(!is_below && !is_above)
            }
            Self::Status(status) => Some((200..=299).contains(status)),
            Self::NoData => passes_without_data.then_some(true),
            Self::Unanswered(_) => None,
            Self::Job(job) => job.outcome.passes(),
        }
    }

    /// Returns the number of consecutive failures like this one that fail a check. A Job runs only once.
    #[must_use]
    pub const fn failures_max(&self) -> usize {
        if matches!(self, Self::Job(_)) { 1 } else { CHECK_OUTSIDE_MAX }
    }

    /// Returns whether the strings in the result are within [`CHECK_MESSAGE_MAX`].
    #[must_use]
    pub fn is_short(&self) -> bool {
        match self {
            Self::Values { lowest, highest } => lowest.len().max(highest.len()) <= CHECK_MESSAGE_MAX,
            Self::Status(_) | Self::NoData => true,
            Self::Unanswered(why) => why.chars().count() <= CHECK_MESSAGE_MAX,
            Self::Job(job) => [&job.run, &job.message, &job.namespace, &job.name]
                .iter()
                .all(|text| text.chars().count() <= CHECK_MESSAGE_MAX),
        }
    }
}

impl fmt::Display for CheckResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Values { lowest, highest } if lowest == highest => f.write_str(lowest),
            Self::Values { lowest, highest } => write!(f, "{lowest} to {highest}"),
            Self::Status(status) => write!(f, "HTTP {status}"),
            Self::NoData => f.write_str("no data"),
            Self::Unanswered(why) => write!(f, "no answer: {why}"),
            Self::Job(job) => write!(f, "{job}"),
        }
    }
}
