//! Sets a commit status, and ends it under every name that it has had.
//!
//! GitHub keeps the newest status of each label for ever. The labels of one status depend on the name of the
//! installation and on `statusPrefix`, which can change between a failure and its recovery. The names of each status
//! other than a success are therefore stored before its first request, and the next success is sent under all of them.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use windlass_formats::percent;

use super::{
    api::Api,
    shared_status::{SharedStatus, shows_other_failure, without_query},
};
use crate::{
    INSTALLATION,
    services::{
        exchange::{Failure, STATE_BYTES_MAX, StateChange, Transport},
        fields::Fields as _,
        message::Message,
    },
};

/// The maximum number of stored names of one status. A further one replaces the oldest.
const NAMES_MAX: usize = 8;

/// The entry among the delivered parts for a success that GitHub has refused under an earlier name.
const EARLIER_REFUSED: &str = "earlierStatusRefused";

/// The name under which a status is set. It is stored as JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct StatusName {
    label: String,
    /// The name of this installation, if others may use the label too.
    shared_as: Option<String>,
    /// The status's `targetURL` without its query.
    link: String,
}

impl StatusName {
    fn of(message: &Message) -> Option<Self> {
        let shared_as = message.labels.get(INSTALLATION).filter(|_| message.shares_status).cloned();
        let status = message.part.get("status")?;
        let link = without_query(status.text("targetURL")).to_owned();
        Some(Self { label: status.text("label").to_owned(), shared_as, link })
    }
}

fn stored_names(state: Option<&str>) -> Vec<StatusName> {
    state.and_then(|state| serde_json::from_str(state).ok()).unwrap_or_default()
}

fn is_success(message: &Message) -> bool {
    message.part.get("status").is_some_and(|status| status.text("state") == "success")
}

/// Returns the stored names with that of `message`, if its status needs a later success and has a new name.
pub(in crate::services) fn extend_names(message: &Message, state: Option<&str>) -> Option<String> {
    let mut names = stored_names(state);
    names.push(StatusName::of(message).filter(|name| !is_success(message) && !names.contains(name))?);
    let newest = (names.len().saturating_sub(NAMES_MAX)..names.len()).filter_map(|start| names.get(start..));
    newest.filter_map(|names| serde_json::to_string(names).ok()).find(|state| state.len() <= STATE_BYTES_MAX)
}

/// The commit status of one message, which may have none.
#[derive(Clone, Copy)]
pub(super) struct Status<'a> {
    pub(super) message: &'a Message,
    pub(super) revision: &'a str,
    pub(super) description: &'a str,
}

impl<'a> Status<'a> {
    /// Sends the status. `state` has the stored names.
    pub(super) async fn send(self, api: &mut Api<'_, impl Transport>, state: Option<&str>) -> Result<(), Failure> {
        let Some(current) = StatusName::of(self.message) else { return Ok(()) };
        let mut retry = None;
        for (index, earlier) in stored_names(state).iter().enumerate() {
            let suffix = format!("/{index}");
            let is_current = (&earlier.label, &earlier.shared_as) == (&current.label, &current.shared_as);
            if !is_success(self.message) || is_current || api.has_delivered(&format!("status{suffix}")) {
                continue;
            }
            api.note_extra_write();
            match self.end_earlier(api, earlier, &suffix).await {
                Ok(()) => {}
                Err(Failure::Permanent { .. }) => api.note_delivered(EARLIER_REFUSED),
                Err(pause @ Failure::Temporary { retry_after: Some(_), .. }) => return Err(pause),
                // The current name must not wait for an earlier one.
                Err(failure) => retry = Some(failure),
            }
        }
        if !api.has_delivered("status") {
            self.send_as(api, &current, "").await?;
        }
        retry.map_or(Ok(()), Err)
    }

    /// Returns the change to the stored names after the whole message was delivered.
    pub(super) fn state_change(self) -> StateChange {
        let has_ended = self.message.status_series.is_some() && is_success(self.message);
        if has_ended { StateChange::Remove } else { StateChange::Keep }
    }

    /// Returns a warning if the status has another label than its template asks for, or has not replaced an earlier one.
    pub(super) fn warning(self, api: &mut Api<'_, impl Transport>) -> Option<String> {
        let name = StatusName::of(self.message)?;
        let warning = self.shared(&name, "").and_then(|shared| shared.warning(api));
        let refused = "the status could not be set under an earlier label, which can still show a failure";
        warning.or_else(|| api.has_delivered(EARLIER_REFUSED).then(|| refused.to_owned()))
    }

    /// Sends a success under an earlier name, unless another installation has taken that name and has failed.
    async fn end_earlier(
        self,
        api: &mut Api<'_, impl Transport>,
        name: &StatusName,
        suffix: &str,
    ) -> Result<(), Failure> {
        let label = self.shared(name, suffix).map_or_else(|| name.label.clone(), SharedStatus::own_label);
        if shows_other_failure(api, self.revision, &label, &name.link).await? {
            return Ok(());
        }
        self.send_as(api, name, suffix).await
    }

    /// Sends the status under one name. `suffix` distinguishes its entries among the delivered parts.
    async fn send_as(self, api: &mut Api<'_, impl Transport>, name: &StatusName, suffix: &str) -> Result<(), Failure> {
        if let Some(shared) = self.shared(name, suffix) {
            shared.send(api).await?;
        } else {
            let body = json!({
                "state": self.fields().text("state"),
                "description": self.description,
                "context": name.label,
                "target_url": self.fields().text("targetURL"),
            });
            api.write("POST", &format!("statuses/{}", percent::encode_path(self.revision)), &body).await?;
        }
        api.note_delivered(&format!("status{suffix}"));
        Ok(())
    }

    fn fields(self) -> &'a Value {
        self.message.part.get("status").unwrap_or(&Value::Null)
    }

    fn shared(self, name: &'a StatusName, suffix: &'a str) -> Option<SharedStatus<'a>> {
        Some(SharedStatus {
            status: self.fields(),
            revision: self.revision,
            label: &name.label,
            installation: name.shared_as.as_deref()?,
            text: &self.message.text,
            suffix,
        })
    }
}
