//! On-demand fetches of submodules, LFS objects and history that are needed while a commit is read. Concurrent readers
//! share one attempt and its result.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use tokio::{sync::watch, time::Instant};

use super::{backend::Backend, resolve::Job};
use crate::{
    SourceError,
    credentials::repository::{Fingerprint, Remote},
};

/// How long readers wait for an on-demand fetch, measured from its start. A slower fetch continues in the background,
/// and a later read finds its result.
const WAIT_TIMEOUT: Duration = Duration::from_secs(10);

/// Identifies an on-demand fetch: the mirror's directory, the credentials fingerprint, and a description of the fetched
/// object.
type FetchKey = (String, Fingerprint, String);
type Outcome = watch::Receiver<Option<Result<(), SourceError>>>;

/// The on-demand fetches that are running or have recently failed, each with its start time.
#[derive(Debug, Default)]
pub(crate) struct LazyFetches(Mutex<BTreeMap<FetchKey, (Instant, Outcome)>>);

impl Backend {
    /// Runs `work` as an on-demand fetch, or joins an identical one, and waits up to 10 s from its start. `what`
    /// describes the fetched object and is part of the fetch's identity.
    pub(crate) async fn fetch_on_demand(
        self: &Arc<Self>,
        remote: &Arc<Remote>,
        what: String,
        work: impl FnOnce(&Job) -> Result<(), SourceError> + Send + 'static,
    ) -> Result<(), SourceError> {
        let key = (remote.directory(), remote.fingerprint(), what.clone());
        let begin = || {
            let (backend, remote, key) = (Arc::clone(self), Arc::clone(remote), key.clone());
            let (tell, outcome) = watch::channel(None);
            tokio::spawn(async move {
                let result = backend.work(&remote, Instant::now(), work).await;
                let config = backend.config();
                let pause = result
                    .as_ref()
                    .err()
                    .map(|error| if error.is_transient() { config.retry_delay } else { config.poll_period });
                tell.send_replace(Some(result));
                if let Some(pause) = pause {
                    // Keep the failure cached for a while. Otherwise every reader would contact the server again.
                    backend.shutdown().run_until_cancelled(tokio::time::sleep(pause)).await;
                }
                backend.lazy_fetches.0.lock().unwrap_or_else(PoisonError::into_inner).remove(&key);
            });
            (Instant::now(), outcome)
        };
        let (began, mut outcome) = {
            let mut errands = self.lazy_fetches.0.lock().unwrap_or_else(PoisonError::into_inner);
            let allowed = self.config().max_pollers;
            if errands.len() >= allowed {
                return Err(SourceError::TooManyReferences { allowed });
            }
            errands.entry(key.clone()).or_insert_with(begin).clone()
        };
        match tokio::time::timeout_at(began + WAIT_TIMEOUT, outcome.wait_for(Option::is_some)).await {
            Ok(told) => told.ok().and_then(|told| told.clone()).unwrap_or(Err(SourceError::Closed)),
            Err(_) => Err(SourceError::Fetching { repository: remote.label.clone(), what }),
        }
    }
}
