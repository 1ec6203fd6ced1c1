//! Checks that agents make in their own clusters while a step of a Rollout soaks: what the hub has asked, and what is answered.
//!
//! An agent only asks and tells. Whether a value is within its limits, and what follows, the hub's state decides.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{ids::Ordinal, time::Millis};

/// Says that a hub takes [`Receipt::Checked`](crate::message::Receipt::Checked).
pub const CHECKS_CAPABILITY: &str = "checks";
/// The capability of an agent that rejects partial query results and NaN series.
pub const COMPLETE_RESULTS_CAPABILITY: &str = "complete-check-results";
/// Between two answers of one check.
pub const CHECK_INTERVAL: Millis = Millis::from_secs(15);
/// Characters of what an agent says where it has no answer: a receipt has little room.
pub const CHECK_WORDS_MAX: usize = 120;
/// The endpoint that queries go to where nothing else is said.
pub const PROMETHEUS: &str = "prometheus";

/// One thing to ask: a query of Prometheus, or a path that must answer.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Question {
    /// Of the check, unique in its step.
    pub name: String,
    /// Name of the endpoint in the agent's configuration.
    pub endpoint: String,
    /// In PromQL; empty for a path.
    pub query: String,
    /// Empty for a query.
    pub path: String,
}

/// What an agent has to ask for one Application.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Asked {
    /// Names the questions in [`ClusterRules::checks`](crate::rules::ClusterRules::checks), since many Applications have the same.
    pub questions: String,
    /// The release that they are about; answers name it.
    pub ordinal: Ordinal,
}

/// What came of one question.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CheckAnswer {
    /// The lowest and the highest value of a query, as Prometheus writes numbers: the same for one value.
    Values { lowest: String, highest: String },
    /// The status of a path.
    Status(u16),
    /// The query has no value at present.
    NoData,
    /// Nobody has answered, or not with an answer; why.
    Unanswered(String),
}

impl CheckAnswer {
    /// Why there is no answer, cut to what a receipt takes.
    #[must_use]
    pub fn unanswered(why: &str) -> Self {
        Self::Unanswered(why.chars().take(CHECK_WORDS_MAX).collect())
    }

    /// Whether it is as short as an agent may say it.
    #[must_use]
    pub fn is_short(&self) -> bool {
        match self {
            Self::Values { lowest, highest } => lowest.len().max(highest.len()) <= CHECK_WORDS_MAX,
            Self::Status(_) | Self::NoData => true,
            Self::Unanswered(why) => why.chars().count() <= CHECK_WORDS_MAX,
        }
    }
}

impl fmt::Display for CheckAnswer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Values { lowest, highest } if lowest == highest => f.write_str(lowest),
            Self::Values { lowest, highest } => write!(f, "{lowest} to {highest}"),
            Self::Status(status) => write!(f, "HTTP {status}"),
            Self::NoData => f.write_str("no data"),
            Self::Unanswered(why) => write!(f, "no answer: {why}"),
        }
    }
}
