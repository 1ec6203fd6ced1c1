//! What generators read: trees at pinned commits, walked without a checkout, and the hub's own objects.
//!
//! Which references a set reads is known only by generating it: one child of a matrix may name them for the other. So a run
//! asks, what is not here counts as empty and is noted, and whoever generates fetches it and generates again:
//! [`Trees::missing`] must be empty, and no provider pending, before a result means anything.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, PoisonError},
};

use serde_json::Value;
use tokio::runtime::Handle;
use windlass_generate::{
    Interruption, ProviderError, Selection, SourceFile, SourceUnavailable, Sources as GeneratorSources,
    provider::{Answer, Request},
};
use windlass_hub_core::{ObjectRecord, State};
use windlass_hub_state::sealing::SealError;
use windlass_protocol::{
    resource::{GitItem, Kind},
    time::Millis,
};
use windlass_render::{EntryKind, Tree};

use crate::{previews::Reservation, providers::Providers};

/// References that one set may read: each is polled.
const REFERENCES_MAX: usize = 1_000;

/// URL and revision, as a generator writes them.
pub(crate) type Reference = (String, String);

/// The trees that the git generators of a set may read.
pub struct Trees {
    state: Arc<State>,
    trees: BTreeMap<Reference, Result<Arc<dyn Tree>, String>>,
    providers: Providers,
    secret: [u8; 32],
    /// Set for a preview: the runtime on which it waits for providers, and its share of the memory.
    preview: Option<(Handle, Arc<Reservation>)>,
    asked: Mutex<Asked>,
}

/// What a run of the generators asked for.
#[derive(Clone, Debug, Default)]
pub struct Asked {
    pub(crate) references: BTreeSet<Reference>,
    pub(crate) kinds: BTreeSet<Kind>,
    /// Versions of the answers of providers, by the keys of the questions.
    pub(crate) questions: BTreeMap<String, u64>,
    /// Some provider has not answered yet: the result means nothing.
    pub(crate) is_pending: bool,
}

impl std::fmt::Debug for Trees {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Trees").finish_non_exhaustive()
    }
}

impl Trees {
    /// With no tree yet; providers give their last answers.
    ///
    /// # Errors
    /// [`SealError`] when this hub does not hold the group's operator key: random values come from it.
    pub fn new(state: Arc<State>, providers: Providers) -> Result<Self, SealError> {
        let secret = providers.secret()?;
        Ok(Self { state, trees: BTreeMap::new(), providers, secret, preview: None, asked: Mutex::default() })
    }

    /// Returns the trees of a preview, which waits for providers that have not answered yet and stops when it is cancelled.
    pub fn for_preview(self, reservation: Arc<Reservation>) -> Self {
        Self { preview: Some((Handle::current(), reservation)), ..self }
    }

    /// Adds the tree of a revision, or why there is none.
    pub fn insert(&mut self, reference: Reference, tree: Result<Arc<dyn Tree>, String>) {
        let full = self.trees.len() >= REFERENCES_MAX;
        let tree = if full { Err(too_many_references()) } else { tree };
        self.trees.insert(reference, tree);
    }

    /// What was asked for since the last call.
    pub fn take_asked(&mut self) -> Asked {
        std::mem::take(self.asked.get_mut().unwrap_or_else(PoisonError::into_inner))
    }

    /// What of it is not here.
    pub fn missing(&self, asked: &Asked) -> Vec<Reference> {
        asked.references.iter().filter(|reference| !self.trees.contains_key(reference)).cloned().collect()
    }

    /// Calls `read` with the tree of a revision.
    fn with<T: Default>(
        &self,
        repo_url: &str,
        revision: &str,
        read: impl FnOnce(&dyn Tree) -> Result<T, String>,
    ) -> Result<T, SourceUnavailable> {
        let reference = (repo_url.to_owned(), revision.to_owned());
        let result = match self.trees.get(&reference) {
            Some(Ok(tree)) => read(tree.as_ref()),
            Some(Err(error)) => Err(error.clone()),
            None => Ok(T::default()),
        };
        let mut asked = self.asked.lock().unwrap_or_else(PoisonError::into_inner);
        // Every reference that is noted here is fetched and polled.
        let result = if asked.references.len() < REFERENCES_MAX || asked.references.contains(&reference) {
            asked.references.insert(reference);
            result
        } else {
            Err(too_many_references())
        };
        let (repo_url, revision) = (repo_url.to_owned(), revision.to_owned());
        result.map_err(|message| SourceUnavailable { repo_url, revision, message })
    }
}

impl GeneratorSources for Trees {
    fn now(&self) -> Option<Millis> {
        Some(self.state.meta().wall)
    }

    fn secret(&self) -> [u8; 32] {
        self.secret
    }

    fn files(&self, repo_url: &str, revision: &str, items: &[GitItem]) -> Result<Vec<SourceFile>, SourceUnavailable> {
        self.with(repo_url, revision, |tree| {
            let read = |path: &str| tree.read(path).map_err(|error| error.to_string());
            Selection::files(items).read_files(|directory| list(tree, directory), read)
        })
    }

    fn directories(&self, repo_url: &str, revision: &str, items: &[GitItem]) -> Result<Vec<String>, SourceUnavailable> {
        self.with(repo_url, revision, |tree| Selection::directories(items).find(|directory| list(tree, directory)))
    }

    fn objects(&self, kind: Kind, namespace: Option<&str>) -> Vec<Value> {
        self.asked.lock().unwrap_or_else(PoisonError::into_inner).kinds.insert(kind);
        self.state.objects(kind, namespace).map(|(_, record)| ObjectRecord::value(record)).collect()
    }

    fn reserve(&self, memory: usize) -> Result<(), Interruption> {
        self.preview.as_ref().map_or(Ok(()), |(_, reservation)| reservation.grow_to(memory))
    }

    fn provider(&self, request: &Request) -> Result<Answer, ProviderError> {
        if let Some((runtime, reservation)) = &self.preview {
            let answer = runtime.block_on(reservation.cancelled().run_until_cancelled(self.providers.now(request)));
            return answer.unwrap_or(Err(ProviderError::Pending));
        }
        let (version, answer) = self.providers.last(request);
        let mut asked = self.asked.lock().unwrap_or_else(PoisonError::into_inner);
        asked.questions.insert(request.key(), version);
        match answer {
            // The generation goes on, to find what else it asks.
            Err(ProviderError::Pending) => {
                asked.is_pending = true;
                Ok(Answer::default())
            }
            answer => answer,
        }
    }
}

fn too_many_references() -> String {
    format!("the set reads more than {REFERENCES_MAX} references")
}

/// The names in a directory, and whether each is one itself.
fn list(tree: &dyn Tree, directory: &str) -> Result<Vec<(String, bool)>, String> {
    let entries = tree.list(directory).map_err(|error| error.to_string())?.unwrap_or_default();
    Ok(entries.into_iter().map(|entry| (entry.name, entry.kind == EntryKind::Directory)).collect())
}

/// An empty revision is `HEAD`, as in Argo CD.
pub fn reference(revision: &str) -> &str {
    if revision.is_empty() { "HEAD" } else { revision }
}
