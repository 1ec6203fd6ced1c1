//! Makes one attempt: renders queued messages with the current settings and sends the result.

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, sleep};
use windlass_decide::projects::private_hosts_of_namespace;
use windlass_delivery::{Certificates, PrivateHosts, Sender};
use windlass_formats::time::Millis;
use windlass_hub_core::{
    ObjectKey, State,
    notifications::{NotificationWrite, Notifications},
    state::holds::Succession,
};
use windlass_hub_state::{clock::time_of_day, replica::millis};
use windlass_model::{repository_settings::certificates::TLS_CERTS_CONFIG_MAP, resource::Kind};
use windlass_notify::{
    Notification, PrepareError, Prepared, Repository, Settings,
    services::{DeliveredParts, IncidentAction, Message, Outcome, ServiceKind, take_extra_writes},
};

use super::{
    outbox::{Attempt, AttemptEffects, AttemptResult},
    repetitions::Repetition,
    searches::{Search, SearchResult},
    settings::data,
    sources::LOOKUP_TIME_MAX,
};

/// The interval at which a template that waits for a commit is rendered again.
const LOOKUP_POLL: Duration = Duration::from_millis(200);
/// The maximum number of later messages that are rendered to find one that sets the same commit status.
const REPLACEMENTS_MAX: usize = 4;
/// The maximum number of names that one commit status stores. A label that reads the time has a new one in each attempt.
const NAMINGS_MAX: usize = 4;

#[derive(Clone)]
pub(super) struct Courier {
    pub(super) sender: Arc<Sender>,
    pub(super) repository: Arc<dyn Repository>,
}

impl std::fmt::Debug for Courier {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Courier").finish_non_exhaustive()
    }
}

impl Courier {
    /// Returns the sender for the central services, or for those of a tenant.
    fn sender_for(&self, state: &State, tenant: Option<&str>) -> Sender {
        let hosts = tenant.and_then(|namespace| private_hosts_of_namespace(state, namespace));
        self.sender.limited_to(hosts.as_deref().map(PrivateHosts::new))
    }

    pub(super) async fn send(
        self,
        state: Arc<State>,
        settings: Option<Arc<Settings>>,
        attempt: Attempt,
    ) -> (AttemptResult, AttemptEffects) {
        let (mut records, certificates, now) =
            (state.notifications().clone(), certificates(&state), time_of_day(&state));
        let succession = records.review().map(|_| state.succession());
        let sender = self.sender_for(&state, attempt.destination.tenant.as_deref());
        // A slow service must not keep the old versions of all objects in memory.
        drop(state);
        let contents = attempt.queued(&records).map(|(_, message)| Arc::clone(&message.content)).collect();
        let prepared = match self.prepare(settings.clone(), contents, now).await {
            Ok(prepared) => prepared,
            Err(result) => return (result, AttemptEffects::default()),
        };
        for content in possible_replacements(&records, &attempt, &prepared) {
            let later = self.prepare(settings.clone(), Arc::from([content]), now).await;
            if later.is_ok_and(|later| prepared.message.is_replaced_by(&later.message)) {
                return (AttemptResult::Replaced, AttemptEffects::default());
            }
        }
        if succession.is_some_and(|succession| succession != Succession::Confirmed) {
            hide_restored_names(&mut records, &attempt, &prepared);
        }
        if let Some(identified) = identify(&records, &attempt, &prepared) {
            return identified;
        }
        let (stored, mut parts) = (stored_state(&records, &attempt, &prepared), attempt.delivered_parts(&records));
        drop(records);
        let outcome = Box::pin(sender.resume(&prepared.delivery(stored.as_deref()), &certificates, &mut parts)).await;
        conclude(&prepared, outcome, parts)
    }

    /// Repeats alerts, and returns the reason of a failure with the pause that the service has requested.
    pub(super) async fn repeat(
        self,
        state: Arc<State>,
        settings: Option<Arc<Settings>>,
        repetition: Repetition,
    ) -> Option<(String, Option<Duration>)> {
        let sender = self.sender_for(&state, repetition.destination.tenant.as_deref());
        let (certificates, now, repository) = (certificates(&state), time_of_day(&state), self.repository);
        drop(state);
        let settings = settings?;
        let service = Arc::clone(settings.service(&repetition.destination.service)?);
        let rendering = tokio::task::spawn_blocking(move || render_alerts(&settings, repetition, now, &repository));
        match Box::pin(sender.repeat(&service, &rendering.await.ok()?, &certificates)).await {
            Outcome::Sent { .. } | Outcome::Adjusted { .. } => None,
            Outcome::Retry { reason, retry_after } => Some((reason, retry_after)),
            Outcome::Failed { reason } => Some((reason, None)),
        }
    }

    /// Asks a service for the open incidents that the hubs do not watch.
    pub(super) async fn search(self, state: Arc<State>, search: Search) -> SearchResult {
        let (certificates, Search { id, tenant, service, mut listing }) = (certificates(&state), search);
        let sender = self.sender_for(&state, tenant.as_deref());
        drop(state);
        let failure = Box::pin(sender.list_incidents(&service, &mut listing, &certificates)).await.err();
        SearchResult { id, found: listing.into_found(), failure }
    }

    /// Renders one message, or a summary of several.
    async fn prepare(
        &self,
        settings: Option<Arc<Settings>>,
        contents: Arc<[Arc<str>]>,
        now: Millis,
    ) -> Result<Prepared, AttemptResult> {
        let rejected = |reason: String| AttemptResult::Rejected { reason };
        let settings =
            settings.ok_or_else(|| unavailable("the namespace no longer has self-service settings".to_owned()))?;
        let deadline = Instant::now() + LOOKUP_TIME_MAX * 2;
        loop {
            let (settings, contents, repository) =
                (Arc::clone(&settings), Arc::clone(&contents), Arc::clone(&self.repository));
            let rendering = tokio::task::spawn_blocking(move || {
                let mut all: Vec<Notification> =
                    contents.iter().filter_map(|text| serde_json::from_str(text).ok()).collect();
                let notification = if all.len() > 1 { Notification::summarize(&all) } else { all.pop() }?;
                Some(settings.prepare(&notification, now, repository))
            });
            match rendering.await {
                Ok(Some(Ok(prepared))) => return Ok(prepared),
                Ok(Some(Err(PrepareError::Pending))) if Instant::now() < deadline => sleep(LOOKUP_POLL).await,
                Ok(Some(Err(error))) => return Err(failure(&error)),
                Ok(None) => return Err(rejected("this Windlass version cannot read the queued message".to_owned())),
                Err(_) => return Err(rejected("the hub failed while rendering the message".to_owned())),
            }
        }
    }
}

fn certificates(state: &State) -> Certificates {
    let key = ObjectKey::new(Kind::ConfigMap, state.control_namespace(), TLS_CERTS_CONFIG_MAP);
    data(state.object(&key).map(|record| &**record))
}

/// Returns the contents of the later messages that may set the same commit status as an attempt.
fn possible_replacements(records: &Notifications, attempt: &Attempt, prepared: &Prepared) -> Vec<Arc<str>> {
    let oldest = attempt.queued(records).next().filter(|_| prepared.service.kind() == ServiceKind::Github);
    let Some((first, oldest)) = oldest else { return Vec::new() };
    let later = records
        .queue(&attempt.destination)
        .filter(|(number, it)| *number > first && it.header.subject == oldest.header.subject);
    later.take(REPLACEMENTS_MAX).map(|(_, message)| Arc::clone(&message.content)).collect()
}

/// Removes the names of a commit status that come from a backup. In a copy of the hubs, they belong to the original.
pub(super) fn hide_restored_names(records: &mut Notifications, attempt: &Attempt, prepared: &Prepared) {
    let (to, key) = (&attempt.destination, prepared.message.state_key(prepared.service.kind(), &prepared.recipient));
    let Some(key) = key.filter(|key| Message::is_status_key(key)) else { return };
    if records.thread(to, &key).zip(records.review()).is_some_and(|(names, review)| names.used_at <= review.since) {
        records.write(NotificationWrite::Thread(to.clone(), key, None));
    }
}

/// Returns the result of an attempt that must store some state before its first request, because a request can arrive
/// without an acknowledgement.
pub(super) fn identify(
    records: &Notifications,
    attempt: &Attempt,
    prepared: &Prepared,
) -> Option<(AttemptResult, AttemptEffects)> {
    let key = prepared.message.state_key(prepared.service.kind(), &prepared.recipient)?;
    if let Some(state) = unstored_identity(records, attempt, prepared) {
        return Some((AttemptResult::Identified { key, state }, AttemptEffects::default()));
    }
    let state = prepared.message.unstored_status_names(stored_state(records, attempt, prepared).as_deref())?;
    let mut parts = attempt.delivered_parts(records);
    let is_allowed = (0..NAMINGS_MAX).any(|number| parts.insert(format!("name {number}")));
    is_allowed
        .then(|| (AttemptResult::Identified { key, state }, AttemptEffects { parts, ..AttemptEffects::default() }))
}

/// Returns the identity of the incident that a message opens, if it is new. A stored identity is replaced only if the
/// service may refuse it for ever.
fn unstored_identity(records: &Notifications, attempt: &Attempt, prepared: &Prepared) -> Option<String> {
    let (message, kind) = (&prepared.message, prepared.service.kind());
    let is_opening = message.incident.as_ref()?.action == IncidentAction::Open;
    let (_, oldest) = attempt.queued(records).next()?;
    let record = records.incident(&oldest.header.subject, &attempt.destination)?;
    let stored = record.identity.as_deref();
    let is_fixed = stored.is_some_and(|stored| record.is_confirmed || Message::is_valid_identity(kind, stored));
    message.alert_identity(kind).filter(|new| is_opening && !is_fixed && stored != Some(new.as_str()))
}

/// Returns the state with which a message continues its incident or its thread.
pub(super) fn stored_state(records: &Notifications, attempt: &Attempt, prepared: &Prepared) -> Option<String> {
    let key = prepared.message.state_key(prepared.service.kind(), &prepared.recipient)?;
    let (_, oldest) = attempt.queued(records).next()?;
    match records.incident(&oldest.header.subject, &attempt.destination).zip(prepared.message.incident.as_ref()) {
        Some((record, _)) => record.identity.clone(),
        None => records.thread(&attempt.destination, &key).map(|thread| thread.value.clone()),
    }
}

/// Converts the outcome of a delivery. `parts` are those that the service has acknowledged.
pub(super) fn conclude(
    prepared: &Prepared,
    outcome: Outcome,
    mut parts: DeliveredParts,
) -> (AttemptResult, AttemptEffects) {
    let (message, kind) = (&prepared.message, prepared.service.kind());
    let github_writes = message.github_writes() + take_extra_writes(&mut parts);
    let thread = |state| message.state_key(kind, &prepared.recipient).map(|key| (key, state));
    let delivered = |result| (result, AttemptEffects { github_writes, ..AttemptEffects::default() });
    let result = match outcome {
        Outcome::Sent { state } => return delivered(AttemptResult::Sent { thread: thread(state) }),
        Outcome::Adjusted { warning, state } => {
            return delivered(AttemptResult::Adjusted { warning, thread: thread(state) });
        }
        Outcome::Retry { reason, retry_after } => {
            AttemptResult::Unavailable { reason, retry_after: retry_after.map(millis) }
        }
        Outcome::Failed { reason } => AttemptResult::Rejected { reason },
    };
    (result, AttemptEffects { parts, is_set_aside: kind == ServiceKind::Email, github_writes })
}

/// Renders repeated alerts. An alert whose templates fail is repeated without them, so that it keeps firing.
pub(super) fn render_alerts(
    settings: &Settings,
    repetition: Repetition,
    now: Millis,
    repository: &Arc<dyn Repository>,
) -> Vec<(Message, String)> {
    let render = |(content, identity): (String, String)| {
        let notification: Notification = serde_json::from_str(&content).ok()?;
        let prepare = |notification: &Notification| settings.prepare(notification, now, Arc::clone(repository)).ok();
        let prepared =
            prepare(&notification).or_else(|| prepare(&Notification { templates: Vec::new(), ..notification }))?;
        Some((prepared.message, identity))
    };
    repetition.alerts.into_iter().filter_map(render).collect()
}

const fn unavailable(reason: String) -> AttemptResult {
    AttemptResult::Unavailable { reason, retry_after: None }
}

/// Classifies a failure to render. A message was queued under valid settings, so invalid ones are usually an edit that
/// is about to be corrected.
fn failure(error: &PrepareError) -> AttemptResult {
    match error {
        PrepareError::Pending | PrepareError::Settings(_) => unavailable(error.to_string()),
        PrepareError::Template { .. } => AttemptResult::Rejected { reason: error.to_string() },
    }
}

#[cfg(test)]
mod tests {
    use windlass_formats::time::Millis;
    use windlass_notify::{Destination, NoRepository, Scope, Secrets};

    use super::*;

    #[test]
    fn a_message_outlasts_a_typo_in_its_service() {
        let data = [("service.webhook.ops".to_owned(), "url: [oops".to_owned())].into();
        let settings = Settings::parse(Scope::Central { self_service: false }, &data, &Secrets::new());
        let (to, templates) = (Destination::parse("ops"), vec!["app-created".to_owned()]);
        let notification = Notification::manual(to, templates, &serde_json::json!({}), None, Millis(0));
        let error = settings.prepare(&notification, Millis(0), Arc::new(NoRepository)).err().unwrap();
        assert!(matches!(failure(&error), AttemptResult::Unavailable { .. }));
    }
}
