//! Retry settings for one requested operation. They are sent to the agent as a sync option, which older agents ignore
//! in favour of the Application's retry policy.

use serde::{Deserialize, Serialize};

use crate::message::RetryPolicy;

/// The prefix of the sync option that contains the retry settings as JSON.
const OPTION: &str = "windlass.io/retry=";

/// The retry settings of one operation, which override those of the Application.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperationRetry {
    /// The retry limit and backoff.
    pub policy: RetryPolicy,
    /// Whether each retry uses the latest released bundle of the same sources (`retry.refresh`).
    #[serde(default)]
    pub refresh: bool,
}

impl OperationRetry {
    /// Encodes the settings as a sync option.
    #[must_use]
    pub fn to_option(self) -> String {
        // Serializing numbers and booleans cannot fail.
        format!("{OPTION}{}", serde_json::to_string(&self).unwrap_or_default())
    }

    /// Decodes the settings from an operation's sync options. Returns `None` if the option is missing or invalid.
    #[must_use]
    pub fn of_options(options: &[String]) -> Option<Self> {
        let text = options.iter().rev().find_map(|option| option.strip_prefix(OPTION))?;
        serde_json::from_str(text).ok()
    }
}

#[test]
fn retries_travel_as_an_option() {
    let retry = OperationRetry { policy: RetryPolicy { limit: 0, ..RetryPolicy::default() }, refresh: true };
    assert_eq!(OperationRetry::of_options(&["Prune=true".to_owned(), retry.to_option()]), Some(retry));
    assert_eq!(OperationRetry::of_options(&["windlass.io/retry=soon".to_owned()]), None);
}
