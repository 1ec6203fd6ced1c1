//! Sets a commit status whose label other installations may also use, without hiding their failures.
//!
//! GitHub shows only the newest status of a label. An installation therefore also sets each failure under
//! `LABEL (INSTALLATION)`, which nothing else writes, and which stays until that installation succeeds. The shared label,
//! which branch protection reads, repeats such a failure. A failure that an earlier Windlass version or another tool has
//! set exists only under the shared label, so it is never replaced.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use windlass_formats::percent;

use super::{DESCRIPTION_CHARS_MAX, api::Api};
use crate::services::{
    exchange::{Failure, Transport},
    fields::Fields as _,
    message::{hash, truncate},
};

/// The number of statuses in one page, which is the most that GitHub allows.
const PAGE_STATUSES: usize = 100;
/// The maximum number of pages that are read. They must fit into the time of one delivery.
const PAGES_MAX: usize = 40;
/// The number of pages that count as one write, which keeps all requests below GitHub's 5,000 in an hour.
const PAGES_PER_WRITE: usize = 6;
/// The maximum number of writes of the shared label in one attempt, while other installations keep changing it.
const WRITES_MAX: usize = 3;
/// The longest name of an installation in a description or a label.
const NAME_CHARS_MAX: usize = 100;
/// The longest label that leaves room for that name. GitHub accepts 255 characters.
const LABEL_CHARS_MAX: usize = 150;

/// The entry among the delivered parts for the status under the installation's own label.
const OWN_STATUS: &str = "ownStatus";
/// The entry among the delivered parts for a status that was set only under the installation's own label.
const OWN_LABEL_ONLY: &str = "ownLabelOnly";

const ADVICE: &str = "give this installation its own labels: set statusPrefix in context to the value of installation";

/// The newest status of each label, by that label in lower case.
type NewestStatuses = BTreeMap<String, Value>;

/// The result of reading the statuses of a commit.
enum Search {
    /// The newest statuses, which are empty if none is a failure.
    Found(NewestStatuses),
    /// The commit has a failure among too many labels.
    TooMany,
    /// The server acknowledges a read without returning statuses, as a relay for writes does.
    WriteOnly,
}

/// The status of one installation.
#[derive(Clone, Copy)]
pub(super) struct SharedStatus<'a> {
    /// The field `status` of the rendered part.
    pub(super) status: &'a Value,
    pub(super) revision: &'a str,
    pub(super) label: &'a str,
    pub(super) installation: &'a str,
    pub(super) text: &'a str,
    /// The end of this status's entries among the delivered parts.
    pub(super) suffix: &'a str,
}

impl<'a> SharedStatus<'a> {
    /// Returns the warning for a message whose status, in this attempt or an earlier one, has not set the shared label.
    pub(super) fn warning(self, api: &mut Api<'_, impl Transport>) -> Option<String> {
        api.has_delivered(&self.part(OWN_LABEL_ONLY)).then(|| {
            format!(
                "the status has the label {}, because the server returns no statuses, and another installation may have set \
                 a failure under the shared label; {ADVICE}",
                self.own_label()
            )
        })
    }

    pub(super) async fn send(self, api: &mut Api<'_, impl Transport>) -> Result<(), Failure> {
        let path = format!("statuses/{}", percent::encode_path(self.revision));
        let (is_known, mut newest) = match read_newest(api, self.revision).await? {
            Search::Found(newest) => (true, newest),
            Search::TooMany => (false, NewestStatuses::new()),
            Search::WriteOnly => return self.send_without_reads(api, &path).await,
        };
        let (own_label, is_failed) = (self.own_label(), is_failure(self.status));
        let is_foreign = self.foreign_failure(&newest).is_some();
        let has_failed = newest.get(&own_label.to_lowercase()).is_some_and(is_failure);
        let ends_failure = self.status.text("state") == "success" && (has_failed || is_foreign || !is_known);
        if (is_failed || ends_failure) && !api.has_delivered(&self.part(OWN_STATUS)) {
            api.note_extra_write();
            api.deliver(&self.part(OWN_STATUS), "POST", &path, &self.own_body(&own_label)).await?;
        }
        if is_foreign {
            return Ok(());
        }
        if !is_known && !is_failed {
            return Err(Failure::permanent(format!(
                "the commit has a failure among too many labels to search, so {} is unchanged; {ADVICE}",
                self.label()
            )));
        }
        for earlier_writes in 0..WRITES_MAX {
            if earlier_writes > 0 {
                api.note_extra_write();
            }
            let body = self.shared_body(&newest);
            api.write("POST", &path, &body).await?;
            // Another installation can write between the read and the write. The last writer sees both statuses.
            newest.extend(self.read_recent(api).await?);
            if self.shared_body(&newest) == body {
                return Ok(());
            }
        }
        Err(Failure::temporary(format!("other installations keep changing the commit status; {ADVICE}")))
    }

    /// Sets the status under the installation's own label. The shared label gets no result: a success could hide another
    /// installation's failure, and a failure would outlast its recovery. A failure makes it pending, so that it passes no check.
    async fn send_without_reads(self, api: &mut Api<'_, impl Transport>, path: &str) -> Result<(), Failure> {
        let own_label = self.own_label();
        api.deliver(&self.part(OWN_STATUS), "POST", path, &self.own_body(&own_label)).await?;
        if is_failure(self.status) {
            let description = truncate(&format!("see {own_label}"), DESCRIPTION_CHARS_MAX);
            let body = json!({"state": "pending", "description": description, "context": self.label()});
            api.note_extra_write();
            api.write("POST", path, &body).await?;
        }
        api.note_delivered(&self.part(OWN_LABEL_ONLY));
        Ok(())
    }

    /// Returns the label that only this installation writes.
    pub(super) fn own_label(self) -> String {
        self.label_of(&self.name())
    }

    fn name(self) -> String {
        truncate(&self.installation.replace(']', ")"), NAME_CHARS_MAX)
    }

    const fn label(self) -> &'a str {
        if self.label.is_empty() { "default" } else { self.label }
    }

    fn part(self, name: &str) -> String {
        format!("{name}{}", self.suffix)
    }

    /// Returns the label that only the installation `name` writes.
    fn label_of(self, name: &str) -> String {
        let label = self.label();
        let label = if label.chars().count() > LABEL_CHARS_MAX { hash(label) } else { label.to_owned() };
        format!("{label} ({name})")
    }

    fn own_body(self, label: &str) -> Value {
        json!({
            "state": self.status.text("state"),
            "description": truncate(&format!("[{}] {}", self.name(), self.text), DESCRIPTION_CHARS_MAX),
            "context": label,
            "target_url": self.status.text("targetURL"),
        })
    }

    /// Returns the status for the shared label: a failure of another writer, or else this installation's status.
    fn shared_body(self, newest: &NewestStatuses) -> Value {
        let is_of_other = |status: &&Value| {
            sender(status).is_some_and(|name| {
                name != self.name() && status.text("context").to_lowercase() == self.label_of(name).to_lowercase()
            })
        };
        let of_other = newest.values().filter(|status| is_failure(status)).find(is_of_other);
        let Some(failure) = self.foreign_failure(newest).or_else(|| of_other.filter(|_| !is_failure(self.status)))
        else {
            return self.own_body(self.label());
        };
        json!({
            "state": failure.text("state"),
            "description": failure.text("description"),
            "context": self.label(),
            "target_url": failure.text("target_url"),
        })
    }

    /// Returns the failure under the shared label, if it is another writer's and has no label of its own.
    fn foreign_failure(self, newest: &NewestStatuses) -> Option<&Value> {
        let shown = newest.get(&self.label().to_lowercase()).filter(|status| is_failure(status))?;
        let is_recorded = sender(shown)
            .is_some_and(|name| name == self.name() || newest.contains_key(&self.label_of(name).to_lowercase()));
        // The link to an Application identifies the statuses that this installation has set before its upgrade.
        let link = without_query(self.status.text("targetURL"));
        let is_own = link.contains("/applications/") && link == without_query(shown.text("target_url"));
        (!is_recorded && !is_own).then_some(shown)
    }

    /// Returns the newest statuses in the last page of the commit's history, without this installation's.
    async fn read_recent(self, api: &mut Api<'_, impl Transport>) -> Result<NewestStatuses, Failure> {
        let path = format!("commits/{}/statuses?per_page={PAGE_STATUSES}", percent::encode_path(self.revision));
        let (name, oldest_first) = (self.name(), api.list(&path).await?.into_iter().rev());
        let mut newest = NewestStatuses::new();
        for status in oldest_first.filter(|status| sender(status) != Some(name.as_str())) {
            newest.insert(status.text("context").to_lowercase(), status);
        }
        Ok(newest)
    }
}

/// Returns whether a label shows a failure whose link is not `link`. Without reads, there is no such evidence.
pub(super) async fn shows_other_failure(
    api: &mut Api<'_, impl Transport>,
    revision: &str,
    label: &str,
    link: &str,
) -> Result<bool, Failure> {
    match read_newest(api, revision).await {
        Ok(Search::Found(newest)) => {
            let failure = newest.get(&label.to_lowercase()).filter(|status| is_failure(status));
            Ok(failure.is_some_and(|status| without_query(status.text("target_url")) != link))
        }
        Ok(Search::TooMany | Search::WriteOnly) | Err(Failure::Permanent { .. }) => Ok(false),
        Err(failure) => Err(failure),
    }
}

async fn read_newest(api: &mut Api<'_, impl Transport>, revision: &str) -> Result<Search, Failure> {
    let commit = percent::encode_path(revision);
    let mut all: BTreeMap<String, Value> = BTreeMap::new();
    for page in 1..=PAGES_MAX {
        if page > 1 && page % PAGES_PER_WRITE == 1 {
            api.note_extra_write();
        }
        let combined = api.read(&format!("commits/{commit}/status?per_page={PAGE_STATUSES}&page={page}")).await?;
        if page == 1 && combined.is_null() {
            return Ok(Search::WriteOnly);
        }
        if matches!(combined.text("state"), "success" | "pending") {
            return Ok(Search::Found(NewestStatuses::new()));
        }
        let total = combined.get("total_count").and_then(Value::as_u64).ok_or_else(|| {
            Failure::permanent("GitHub's response is not the status of a commit; check enterpriseBaseURL")
        })?;
        let total = usize::try_from(total).unwrap_or(usize::MAX);
        if total > PAGES_MAX * PAGE_STATUSES {
            return Ok(Search::TooMany);
        }
        let statuses = combined.list("statuses");
        all.extend(statuses.iter().map(|status| (status.text("context").to_owned(), status.clone())));
        if all.len() >= total {
            return Ok(Search::Found(all.into_iter().map(|(label, status)| (label.to_lowercase(), status)).collect()));
        }
        if statuses.len() < PAGE_STATUSES {
            break;
        }
    }
    // A write has moved a status to a page that was already read.
    Err(Failure::temporary("the statuses of the commit have changed while the hub was reading them"))
}

fn is_failure(status: &Value) -> bool {
    matches!(status.text("state"), "failure" | "error")
}

/// Returns the installation that has sent a status. Earlier Windlass versions do not name it.
fn sender(status: &Value) -> Option<&str> {
    Some(status.text("description").strip_prefix('[')?.split_once("] ")?.0)
}

pub(super) fn without_query(url: &str) -> &str {
    url.split_once('?').map_or(url, |(place, _)| place)
}
