//! Fetches that turn out to be needed while a commit is read. Thousands of readers share one attempt, one wait and one failure.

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

/// From its beginning. One that takes longer goes on by itself, and a later look finds what it brought.
const PATIENCE: Duration = Duration::from_secs(10);

/// Repository, credentials, and what is fetched.
type Key = (String, Fingerprint, String);
type Outcome = watch::Receiver<Option<Result<(), SourceError>>>;

/// Those that run, or have failed lately, with their beginning.
#[derive(Debug, Default)]
pub(crate) struct Errands(Mutex<BTreeMap<Key, (Instant, Outcome)>>);

impl Backend {
    pub(crate) async fn errand(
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
                    // The failure stays the answer meanwhile, or each reader would ask the server again.
                    backend.shutdown().run_until_cancelled(tokio::time::sleep(pause)).await;
                }
                backend.errands.0.lock().unwrap_or_else(PoisonError::into_inner).remove(&key);
            });
            (Instant::now(), outcome)
        };
        let (began, mut outcome) = {
            let mut errands = self.errands.0.lock().unwrap_or_else(PoisonError::into_inner);
            let allowed = self.config().max_pollers;
            if errands.len() >= allowed {
                return Err(SourceError::TooManyReferences { allowed });
            }
            errands.entry(key.clone()).or_insert_with(begin).clone()
        };
        match tokio::time::timeout_at(began + PATIENCE, outcome.wait_for(Option::is_some)).await {
            Ok(told) => told.ok().and_then(|told| told.clone()).unwrap_or(Err(SourceError::Closed)),
            Err(_) => Err(SourceError::Fetching { repository: remote.label.clone(), what }),
        }
    }
}
