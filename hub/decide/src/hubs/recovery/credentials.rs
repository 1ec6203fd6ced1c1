//! The credentials that a restore or a reverted data directory may have brought back.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The name under which the hub's access to its notification services is suspended.
pub const NOTIFICATIONS_CREDENTIAL: &str = "notifications";
/// The maximum number of names of one kind that are printed.
const NAMED_MAX: usize = 100;

/// The names of a hub's credentials. It is displayed as one line for each kind of valid credential.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RestoredCredentials {
    /// The accounts with a primary token.
    pub primary_tokens: Vec<String>,
    /// The API tokens, each as its ID and its account or project role.
    pub api_tokens: Vec<String>,
    pub sessions: usize,
    pub fleet_tokens: Vec<String>,
    /// The clusters for which an unused join token has not expired.
    pub join_tokens: Vec<String>,
    /// The clusters whose agents are not suspended.
    pub clusters: Vec<String>,
    /// The projects whose parents may change the hub's settings.
    pub trusted_projects: Vec<String>,
    /// The credentials from a backup that await confirmation, such as `token/ci/nightly`. No other list has them.
    pub suspended: Vec<String>,
}

impl RestoredCredentials {
    /// Returns the suspended credentials and the commands that confirm them, or `None` if there are none.
    #[must_use]
    pub fn describe_suspended(&self) -> Option<String> {
        if self.suspended.is_empty() {
            return None;
        }
        let mut lines: Vec<String> = self.suspended.iter().take(NAMED_MAX).map(|name| format!("  {name}")).collect();
        if self.suspended.len() > NAMED_MAX {
            lines.push(format!("  and {} more, which a review with `-o json` lists", self.suspended.len() - NAMED_MAX));
        }
        if self.suspended.iter().any(|name| name.starts_with("agent/")) {
            lines.push(
                "A suspended agent connects and self-heals, but gets no new manifests that contain a Secret."
                    .to_owned(),
            );
        }
        if self.suspended.iter().any(|name| name == NOTIFICATIONS_CREDENTIAL) {
            lines.push(format!(
                "The hub may be a test copy, so it sends no notifications until an agent returns, or you confirm \
                 {NOTIFICATIONS_CREDENTIAL:?} by name."
            ));
        }
        Some(format!(
            "These credentials are suspended, because they may have been revoked after the backup:\n{}\nTo confirm some, \
             run `windlass recovery resume --credential NAME`. To confirm all, first delete or replace those that were \
             revoked, then pass --confirm-credentials.",
            lines.join("\n")
        ))
    }
}

impl fmt::Display for RestoredCredentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (kind, names) in [
            ("primary tokens", &self.primary_tokens),
            ("API tokens", &self.api_tokens),
            ("fleet tokens", &self.fleet_tokens),
            ("join tokens", &self.join_tokens),
            ("clusters", &self.clusters),
            ("hub access", &self.trusted_projects),
        ] {
            let named: Vec<&str> = names.iter().take(NAMED_MAX).map(String::as_str).collect();
            write!(f, "  {kind:<16}{}", if named.is_empty() { "none".to_owned() } else { named.join(", ") })?;
            match names.len() - named.len() {
                0 => writeln!(f)?,
                more => writeln!(f, " and {more} more")?,
            }
        }
        write!(f, "  {:<16}{}", "login sessions", self.sessions)
    }
}
