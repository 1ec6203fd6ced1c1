//! What network services answer to generators: one background task per question, so that planning never waits for any of them.
//!
//! ```text
//! generator ─► last answer, "pending", or an error                (never an empty list instead of an error)
//!        └───► question task ─► Inquiry (pure) ─► HTTP ─► answer kept ─► planner woken when it changed
//! ```
//!
//! A question is asked again after its generator's period, when a webhook touches it, and when a Secret or ConfigMap that it uses
//! changes. It ends when no set asks it any longer. Only the leader asks.

mod objects;
mod question;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use serde::Deserialize;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use windlass_generate::provider::{Answer, ProviderError, Request};
use windlass_hub_core::State;
use windlass_hub_state::sealing::{SealError, Sealer};
use windlass_source::{Addresses, providers::Client};

use self::{objects::Objects, question::Question};

/// Questions that are followed at a time: a matrix over the repositories of a large organisation fits.
const QUESTIONS_MAX: usize = 20_000;
/// Memory of all followed questions and their answers together.
const MEMORY_BYTES_MAX: usize = 512 << 20;
/// A question is kept as its key, in its task, next to its task, and by the set that asks it.
const QUESTION_COPIES: usize = 4;

/// What administrators allow generators to ask.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ProviderSettings {
    /// The `api` URLs that generators may name; any when empty. As Argo CD's `allowed.scm.providers`.
    pub allowed: Vec<String>,
    /// Only Secrets with the label `argocd.argoproj.io/secret-type: scm-creds` may be used as tokens.
    pub labelled_secrets_only: bool,
}

/// All questions of this hub. Cheap to clone; they end with the last handle.
#[derive(Clone, Debug)]
pub struct Providers {
    shared: Arc<Shared>,
    questions: Arc<Mutex<BTreeMap<String, Question>>>,
}

/// What questions need to be asked.
#[derive(Debug)]
struct Shared {
    objects: Objects,
    client: Client,
    /// An answer changed.
    changed: Notify,
    /// One permit for each byte of [`MEMORY_BYTES_MAX`].
    memory: Arc<Semaphore>,
}

impl Shared {
    fn reserve(&self, bytes: usize) -> Result<OwnedSemaphorePermit, ProviderError> {
        let permit =
            u32::try_from(bytes).ok().and_then(|bytes| Arc::clone(&self.memory).try_acquire_many_owned(bytes).ok());
        permit.ok_or(ProviderError::Limit {
            name: "bytes of requests and answers of all generators",
            limit: MEMORY_BYTES_MAX,
        })
    }
}

/// The current state of the group.
pub struct Now(pub Box<dyn Fn() -> Arc<State> + Send + Sync>);

impl fmt::Debug for Now {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Now")
    }
}

impl Providers {
    pub fn new(now: Now, sealer: Arc<Sealer>, settings: ProviderSettings, addresses: Addresses) -> Self {
        let client = Client::new(settings.allowed, addresses);
        let objects = Objects { now, sealer, labelled_only: settings.labelled_secrets_only };
        let memory = Arc::new(Semaphore::new(MEMORY_BYTES_MAX));
        Self { shared: Arc::new(Shared { objects, client, changed: Notify::new(), memory }), questions: Arc::default() }
    }

    /// See [`Sealer::templates`].
    pub(crate) fn secret(&self) -> Result<[u8; 32], SealError> {
        self.shared.objects.sealer.templates()
    }

    /// Waits until an answer changed.
    pub(crate) async fn changed(&self) {
        self.shared.changed.notified().await;
    }

    /// The last answer and its version; begins to ask where nobody has.
    pub(crate) fn last(&self, request: &Request) -> (u64, Result<Answer, ProviderError>) {
        let key = request.key();
        let mut questions = self.lock();
        if let Some(question) = questions.get(&key) {
            return question.last();
        }
        if questions.len() == QUESTIONS_MAX {
            return (0, Err(ProviderError::Limit { name: "questions to providers", limit: QUESTIONS_MAX }));
        }
        let memory = match self.shared.reserve(key.len() * QUESTION_COPIES) {
            Ok(memory) => memory,
            Err(error) => return (0, Err(error)),
        };
        questions.insert(key, Question::begin(Arc::clone(&self.shared), request.clone(), memory));
        (0, Err(ProviderError::Pending))
    }

    /// The answer as of now, for a person who waits.
    pub(crate) async fn now(&self, request: &Request) -> Result<Answer, ProviderError> {
        let known = self.lock().get(&request.key()).and_then(|question| question.last().1.ok());
        match known {
            Some(answer) => Ok(answer),
            None => self.shared.ask(request).await.0,
        }
    }

    /// Brings the versions of answers, by the keys of their questions, up to date.
    pub(crate) fn update(&self, versions: &mut BTreeMap<String, u64>) {
        let questions = self.lock();
        for (key, version) in versions {
            *version = questions.get(key).map_or(0, |question| question.last().0);
        }
    }

    /// Ends the questions that no set asks any longer.
    pub(crate) fn retain(&self, used: &BTreeSet<&String>) {
        self.lock().retain(|key, _| used.contains(key));
    }

    /// Asks again at once.
    pub(crate) fn wake<'a>(&self, keys: impl Iterator<Item = &'a String>) {
        let questions = self.lock();
        keys.filter_map(|key| questions.get(key)).for_each(Question::wake);
    }

    /// Whether a question was asked and answered since a wall time, in milliseconds.
    pub(crate) fn is_answered_since(&self, key: &String, time: u64) -> bool {
        self.lock().get(key).is_none_or(|question| question.answered_at() > time)
    }

    /// Asks again at once what an event of a repository's pull requests touches; gives the number of questions.
    pub fn announce(&self, repository: &str, project: Option<u64>) -> usize {
        let questions = self.lock();
        let touched = questions.values().filter(|question| question.request.question.is_touched(repository, project));
        touched.inspect(|question| question.wake()).count()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Question>> {
        self.questions.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
