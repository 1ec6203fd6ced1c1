//! Makes one attempt: renders queued messages with the current settings and sends the result.

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, sleep};
use windlass_delivery::Sender;
use windlass_formats::time::Millis;
use windlass_hub_core::{ObjectKey, State};
use windlass_hub_state::{clock::time_of_day, replica::millis};
use windlass_model::{repository_settings::certificates::TLS_CERTS_CONFIG_MAP, resource::Kind};
use windlass_notify::{Notification, PrepareError, Prepared, Repository, Settings, services::Outcome};

use super::{
    outbox::{Attempt, AttemptResult},
    settings::data,
    sources::LOOKUP_TIME_MAX,
};

/// The interval at which a template that waits for a commit is rendered again.
const LOOKUP_POLL: Duration = Duration::from_millis(200);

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
    pub(super) async fn send(
        self,
        state: Arc<State>,
        settings: Option<Arc<Settings>>,
        attempt: Attempt,
    ) -> AttemptResult {
        let (to, records) = (&attempt.destination, state.notifications().clone());
        let certificates = ObjectKey::new(Kind::ConfigMap, state.control_namespace(), TLS_CERTS_CONFIG_MAP);
        let certificates = data(state.object(&certificates).map(|record| &**record));
        let now = time_of_day(&state);
        // A slow service must not keep the old versions of all objects in memory.
        drop(state);
        let contents = attempt.queued(&records).map(|(_, message)| Arc::clone(&message.content)).collect();
        let prepared = match self.prepare(settings, contents, now).await {
            Ok(prepared) => prepared,
            Err(result) => return result,
        };
        let key = prepared.message.state_key(prepared.service.kind(), &prepared.recipient);
        let thread = key.as_ref().and_then(|key| records.thread(to, key)).map(|thread| thread.value.clone());
        drop(records);
        match Box::pin(self.sender.send(&prepared.delivery(thread.as_deref()), &certificates)).await {
            Outcome::Sent { state } => AttemptResult::Sent { thread: key.map(|key| (key, state)) },
            Outcome::Retry { reason, retry_after } => {
                AttemptResult::Unavailable { reason, retry_after: retry_after.map(millis) }
            }
            Outcome::Failed { reason } => AttemptResult::Rejected { reason },
        }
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
