//! Polls SCM providers and plugins for ApplicationSet generators. Each query has its own background task, so planning
//! never waits for a provider.
//!
//! ```text
//! generator ─► latest result, "pending", or an error              (never an empty list instead of an error)
//!        └───► query task ─► Inquiry (pure) ─► HTTP ─► result cached ─► planner woken if it changed
//! ```
//!
//! A query is repeated after its generator's interval, when a webhook affects it, and when a Secret or ConfigMap that
//! it uses changes. It stops when no ApplicationSet uses it. Only the leader polls.

mod objects;
mod query;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use serde::Deserialize;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use windlass_generate::provider::{ProviderError, ProviderResponse, Request};
use windlass_hub_core::State;
use windlass_hub_state::sealing::{SealError, Sealer};
use windlass_source::{Addresses, providers::Client};

use self::{objects::Objects, query::PolledQuery};

/// The maximum number of provider queries that are polled. It is enough for a matrix over the repositories of a large
/// organisation.
const QUERIES_MAX: usize = 20_000;
/// The memory limit for all polled provider queries and their results together.
const MEMORY_BYTES_MAX: usize = 512 << 20;
/// The number of copies of a query that are in memory: its key, its task's copy, its handle's copy, and the
/// ApplicationSet's record.
const QUERY_COPIES: usize = 4;

/// The administrator's restrictions on the SCM providers and Secrets that generators may use.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ProviderSettings {
    /// The `api` URLs that generators may use. An empty list allows any URL. Equivalent to Argo CD's
    /// `allowed.scm.providers`.
    pub allowed: Vec<String>,
    /// Whether generators may only use Secrets with the label `argocd.argoproj.io/secret-type: scm-creds` as tokens.
    pub labelled_secrets_only: bool,
}

/// The provider queries that this hub polls, with their cached results. Cheap to clone; polling stops when the last
/// handle is dropped.
#[derive(Clone, Debug)]
pub struct Providers {
    shared: Arc<QueryContext>,
    queries: Arc<Mutex<BTreeMap<String, PolledQuery>>>,
}

/// The HTTP client, object lookup and memory budget that all provider query tasks share.
#[derive(Debug)]
struct QueryContext {
    objects: Objects,
    client: Client,
    /// Notified when the result of any query changes.
    changed: Notify,
    /// One permit for each byte of [`MEMORY_BYTES_MAX`].
    memory: Arc<Semaphore>,
}

impl QueryContext {
    fn reserve(&self, bytes: usize) -> Result<OwnedSemaphorePermit, ProviderError> {
        let permit =
            u32::try_from(bytes).ok().and_then(|bytes| Arc::clone(&self.memory).try_acquire_many_owned(bytes).ok());
        permit.ok_or(ProviderError::Limit {
            name: "bytes of memory for all generators' SCM provider queries and results",
            limit: MEMORY_BYTES_MAX,
        })
    }
}

/// A function that returns the current replicated state.
pub struct CurrentState(pub Box<dyn Fn() -> Arc<State> + Send + Sync>);

impl fmt::Debug for CurrentState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Now")
    }
}

impl Providers {
    pub fn new(now: CurrentState, sealer: Arc<Sealer>, settings: ProviderSettings, addresses: Addresses) -> Self {
        let client = Client::new(settings.allowed, addresses);
        let objects = Objects { now, sealer, labelled_only: settings.labelled_secrets_only };
        let memory = Arc::new(Semaphore::new(MEMORY_BYTES_MAX));
        Self {
            shared: Arc::new(QueryContext { objects, client, changed: Notify::new(), memory }),
            queries: Arc::default(),
        }
    }

    /// Returns the secret from which random template values are derived. See [`Sealer::templates`].
    pub(crate) fn secret(&self) -> Result<[u8; 32], SealError> {
        self.shared.objects.sealer.templates()
    }

    /// Waits until the result of any provider query changes.
    pub(crate) async fn changed(&self) {
        self.shared.changed.notified().await;
    }

    /// Returns the version and the latest result of a provider query. Starts polling a new query, and returns `Pending`
    /// for it.
    pub(crate) fn last(&self, request: &Request) -> (u64, Result<ProviderResponse, ProviderError>) {
        let key = request.key();
        let mut questions = self.lock();
        if let Some(question) = questions.get(&key) {
            return question.last();
        }
        if questions.len() == QUERIES_MAX {
            return (
                0,
                Err(ProviderError::Limit {
                    name: "SCM provider queries of all generators together",
                    limit: QUERIES_MAX,
                }),
            );
        }
        let memory = match self.shared.reserve(key.len() * QUERY_COPIES) {
            Ok(memory) => memory,
            Err(error) => return (0, Err(error)),
        };
        questions.insert(key, PolledQuery::begin(Arc::clone(&self.shared), request.clone(), memory));
        (0, Err(ProviderError::Pending))
    }

    /// Returns the cached result of a provider query, or runs the query once if there is no successful result. Used for
    /// previews.
    pub(crate) async fn now(&self, request: &Request) -> Result<ProviderResponse, ProviderError> {
        let known = self.lock().get(&request.key()).and_then(|question| question.last().1.ok());
        match known {
            Some(answer) => Ok(answer),
            None => self.shared.run_query(request).await.0,
        }
    }

    /// Sets each entry of `versions`, which is keyed by query, to the version of that query's latest result.
    pub(crate) fn update(&self, versions: &mut BTreeMap<String, u64>) {
        let questions = self.lock();
        for (key, version) in versions {
            *version = questions.get(key).map_or(0, |question| question.last().0);
        }
    }

    /// Stops polling all queries whose keys are not in `used`.
    pub(crate) fn retain(&self, used: &BTreeSet<&String>) {
        self.lock().retain(|key, _| used.contains(key));
    }

    /// Repeats the queries with these keys immediately.
    pub(crate) fn wake<'a>(&self, keys: impl Iterator<Item = &'a String>) {
        let questions = self.lock();
        keys.filter_map(|key| questions.get(key)).for_each(PolledQuery::wake);
    }

    /// Returns whether a query has completed after `time`, or is not polled at all.
    pub(crate) fn has_completed_since(&self, key: &String, time: tokio::time::Instant) -> bool {
        self.lock().get(key).is_none_or(|question| question.answered_at() > Some(time))
    }

    /// Immediately repeats the queries that a pull request event in this repository affects. Returns their number.
    pub fn announce(&self, repository: &str, project: Option<u64>) -> usize {
        let questions = self.lock();
        let touched = questions.values().filter(|question| question.request.question.is_touched(repository, project));
        touched.inspect(|question| question.wake()).count()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, PolledQuery>> {
        self.queries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
