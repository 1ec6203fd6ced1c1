//! Sets a commit status whose label other installations may also use, without hiding their problems.
//!
//! GitHub shows only the newest status of a label, but lists all. Each description starts with its installation, so the
//! list contains the newest state of every installation. The status that is sent has the worst of these states. If that
//! is not the sender's own, the description records both: `[staging] (success here, failure in production) ...`.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use windlass_formats::percent;

use super::{DESCRIPTION_CHARS_MAX, api::Api};
use crate::services::{
    exchange::{Failure, Transport},
    fields::Fields as _,
    message::truncate,
};

/// The number of statuses in one page, which is the most that GitHub allows.
const PAGE_STATUSES: usize = 100;
/// The maximum number of pages that are read. They must fit into the time of one delivery.
const PAGES_MAX: usize = 40;
/// The number of pages that count as one write, which keeps all requests below GitHub's 5,000 in an hour.
const PAGES_PER_WRITE: usize = 6;
/// The maximum number of writes in one attempt, while other installations keep changing their states.
const WRITES_MAX: usize = 3;
/// The longest name of an installation in a description. It leaves room for the installation's own state.
const NAME_CHARS_MAX: usize = 100;
/// The text after an installation's own state, in the description of a status that has another's.
const HERE: &str = " here, ";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum CommitState {
    Success,
    Pending,
    Failure,
}

impl CommitState {
    fn parse(text: &str) -> Self {
        match text {
            "success" => Self::Success,
            "pending" => Self::Pending,
            _ => Self::Failure,
        }
    }

    const fn as_str(self) -> &'static str {
        match self {
            Self::Success => "success",
            Self::Pending => "pending",
            Self::Failure => "failure",
        }
    }
}

/// The newest state of each installation, by its name.
type InstallationStates = BTreeMap<String, CommitState>;

/// The status of one installation.
#[derive(Clone, Copy)]
pub(super) struct SharedStatus<'a> {
    /// The field `status` of the rendered part.
    pub(super) status: &'a Value,
    pub(super) revision: &'a str,
    pub(super) installation: &'a str,
    pub(super) text: &'a str,
}

impl SharedStatus<'_> {
    pub(super) async fn send(self, api: &mut Api<'_, impl Transport>) -> Result<(), Failure> {
        let path = format!("statuses/{}", percent::encode_path(self.revision));
        if self.state() == CommitState::Failure {
            api.write("POST", &path, &self.body(&InstallationStates::new())).await?;
            return Ok(());
        }
        let mut others = self.read_others(api, PAGES_MAX).await?;
        for earlier_writes in 0..WRITES_MAX {
            if earlier_writes > 0 {
                api.note_extra_write();
            }
            let body = self.body(&others);
            api.write("POST", &path, &body).await?;
            // Another installation can write between the read and the write. The last writer sees both statuses.
            let newest = self.read_others(api, 1).await?;
            others.extend(newest);
            if self.body(&others).text("state") == body.text("state") {
                return Ok(());
            }
        }
        Err(Failure::temporary("other installations keep changing the commit status; set statusPrefix in context"))
    }

    fn state(self) -> CommitState {
        CommitState::parse(self.status.text("state"))
    }

    fn name(self) -> String {
        truncate(&self.installation.replace(']', ")"), NAME_CHARS_MAX)
    }

    fn body(self, others: &InstallationStates) -> Value {
        let own = self.state();
        let (state, remark) = match others.iter().filter(|(_, state)| **state > own).max_by_key(|(_, state)| **state) {
            Some((name, worse)) => (worse.as_str(), format!("({}{HERE}{} in {name}) ", own.as_str(), worse.as_str())),
            None => (self.status.text("state"), String::new()),
        };
        json!({
            "state": state,
            "description": truncate(&format!("[{}] {remark}{}", self.name(), self.text), DESCRIPTION_CHARS_MAX),
            "context": self.status.text("label"),
            "target_url": self.status.text("targetURL"),
        })
    }

    /// Returns the states that other installations have set under the label, in the newest pages of the list.
    async fn read_others(self, api: &mut Api<'_, impl Transport>, pages: usize) -> Result<InstallationStates, Failure> {
        let (commit, label) = (percent::encode_path(self.revision), self.status.text("label"));
        let mut states = InstallationStates::new();
        for page in 1..=pages {
            if page > 1 && page % PAGES_PER_WRITE == 1 {
                api.note_extra_write();
            }
            let path = format!("commits/{commit}/statuses?per_page={PAGE_STATUSES}&page={page}");
            let statuses = match api.list(&path).await {
                Ok(statuses) => statuses,
                // The permission to write includes this request, so the write reports the cause.
                Err(Failure::Permanent { .. }) => break,
                Err(failure) => return Err(failure),
            };
            let of_label = statuses.iter().filter(|status| status.text("context").eq_ignore_ascii_case(label));
            for (name, state) in of_label.filter_map(parse_sender) {
                states.entry(name).or_insert(state);
            }
            if statuses.len() < PAGE_STATUSES {
                break;
            }
        }
        states.remove(&self.name());
        Ok(states)
    }
}

/// Returns the installation that has sent a status, and its own state. Earlier Windlass versions do not name it.
fn parse_sender(status: &Value) -> Option<(String, CommitState)> {
    let (name, text) = status.text("description").strip_prefix('[')?.split_once("] ")?;
    let own = text.strip_prefix('(').and_then(|remark| remark.split_once(HERE));
    Some((name.to_owned(), CommitState::parse(own.map_or_else(|| status.text("state"), |(state, _)| state))))
}
