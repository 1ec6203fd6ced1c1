//! The inputs of ApplicationSet generators: Git trees at fixed commits, provider results, and the hub's own objects.
//!
//! The revisions that an ApplicationSet reads are only known by running its generators, because one child of a matrix
//! can supply them to the other. A run therefore treats a missing tree as empty and records the request. The caller
//! fetches the tree and runs the generators again. A result is only valid if [`Trees::missing`] is empty and no
//! provider query is pending.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, PoisonError},
};

use serde_json::Value;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use windlass_formats::time::Millis;
use windlass_generate::{
    Interruption, ProviderError, Selection, SourceFile, SourceUnavailable, Sources as GeneratorSources,
    provider::{ProviderResponse, Request},
};
use windlass_hub_core::{ObjectRecord, State};
use windlass_hub_state::sealing::SealError;
use windlass_model::resource::{GitItem, Kind};
use windlass_render::{EntryKind, Tree};

use crate::{previews::Reservation, providers::Providers};

/// The maximum number of Git revisions that one ApplicationSet may read. Each of them is polled.
const REFERENCES_MAX: usize = 1_000;
/// The maximum number of generator runs per ApplicationSet and pass. Each level of nesting can reveal new inputs to
/// fetch, and one more run produces the result.
pub(crate) const ROUNDS_MAX: usize = 4;

/// A repository URL and revision, as written in a Git generator.
pub(crate) type Reference = (String, String);

/// The data that the generators of one ApplicationSet can read: Git trees, provider results and the hub's objects.
pub struct Trees {
    state: Arc<State>,
    trees: BTreeMap<Reference, Result<Arc<dyn Tree>, String>>,
    providers: Providers,
    secret: [u8; 32],
    /// Set only for a preview: the runtime on which it waits for providers, and its memory reservation.
    preview: Option<(Handle, Arc<Reservation>)>,
    /// Set only for a plan: the keys of the provider queries that may be sent. Any other query stays pending.
    pub(crate) permitted_queries: Option<BTreeSet<String>>,
    /// Stops the generators when it is cancelled.
    pub(crate) cancellation: CancellationToken,
    asked: Mutex<RequestedInputs>,
}

/// The inputs that one run of an ApplicationSet's generators requested.
#[derive(Clone, Debug, Default)]
pub struct RequestedInputs {
    pub(crate) references: BTreeSet<Reference>,
    pub(crate) kinds: BTreeSet<Kind>,
    /// The patterns with which each revision was searched. Only previews and plans record them.
    pub(crate) searches: BTreeSet<(Reference, String)>,
    /// The version of each provider result that was read, by query key.
    pub(crate) queries: BTreeMap<String, u64>,
    /// Whether a provider query has no result yet. If so, the run's output must be discarded.
    pub(crate) is_pending: bool,
}

impl std::fmt::Debug for Trees {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Trees").finish_non_exhaustive()
    }
}

impl Trees {
    /// Creates generator inputs without any Git trees. Provider queries return their latest cached results.
    ///
    /// # Errors
    /// Returns [`SealError`] if this hub does not have the current operator key, from which random template values are
    /// derived.
    pub fn new(state: Arc<State>, providers: Providers) -> Result<Self, SealError> {
        let secret = providers.secret()?;
        Ok(Self {
            state,
            trees: BTreeMap::new(),
            providers,
            secret,
            preview: None,
            permitted_queries: None,
            cancellation: CancellationToken::new(),
            asked: Mutex::default(),
        })
    }

    /// Configures these inputs for a preview, which waits for providers that have no cached result and stops when it is
    /// cancelled.
    pub fn for_preview(self, reservation: Arc<Reservation>) -> Self {
        Self { preview: Some((Handle::current(), reservation)), ..self }
    }

    /// Adds the tree of a revision, or the error that prevented fetching it.
    pub fn insert(&mut self, reference: Reference, tree: Result<Arc<dyn Tree>, String>) {
        let full = self.trees.len() >= REFERENCES_MAX;
        let tree = if full { Err(too_many_references()) } else { tree };
        self.trees.insert(reference, tree);
    }

    /// Returns the inputs that generators have requested since the last call.
    pub fn take_requested(&mut self) -> RequestedInputs {
        std::mem::take(self.asked.get_mut().unwrap_or_else(PoisonError::into_inner))
    }

    /// Returns the requested revisions whose trees have not been added yet.
    pub fn missing(&self, asked: &RequestedInputs) -> Vec<Reference> {
        asked.references.iter().filter(|reference| !self.trees.contains_key(reference)).cloned().collect()
    }

    /// Calls `read` with the tree of a revision and records the request, with the `search` that it makes. Returns an empty
    /// result if the tree has not been added yet.
    fn with<T: Default>(
        &self,
        repo_url: &str,
        revision: &str,
        search: (&str, &[GitItem]),
        read: impl FnOnce(&dyn Tree) -> Result<T, String>,
    ) -> Result<T, SourceUnavailable> {
        let reference = (repo_url.to_owned(), revision.to_owned());
        let result = match self.trees.get(&reference) {
            Some(Ok(tree)) => read(tree.as_ref()),
            Some(Err(error)) => Err(error.clone()),
            None => Ok(T::default()),
        };
        let mut asked = self.asked.lock().unwrap_or_else(PoisonError::into_inner);
        asked.searches.extend(self.preview.is_some().then(|| (reference.clone(), format!("{search:?}"))));
        // Limit the recorded references, because each one is fetched and polled.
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
    fn control_namespace(&self) -> &str {
        self.state.control_namespace()
    }

    fn now(&self) -> Option<Millis> {
        Some(self.state.meta().wall)
    }

    fn secret(&self) -> [u8; 32] {
        self.secret
    }

    fn files(&self, repo_url: &str, revision: &str, items: &[GitItem]) -> Result<Vec<SourceFile>, SourceUnavailable> {
        self.with(repo_url, revision, ("files", items), |tree| {
            let read = |path: &str| tree.read(path).map_err(|error| error.to_string());
            Selection::files(items).read_files(|directory| list(tree, directory), read)
        })
    }

    fn directories(&self, repo_url: &str, revision: &str, items: &[GitItem]) -> Result<Vec<String>, SourceUnavailable> {
        self.with(repo_url, revision, ("directories", items), |tree| {
            Selection::directories(items).find(|directory| list(tree, directory))
        })
    }

    fn objects(&self, kind: Kind, namespace: Option<&str>) -> Vec<Value> {
        self.asked.lock().unwrap_or_else(PoisonError::into_inner).kinds.insert(kind);
        self.state.objects(kind, namespace).map(|(_, record)| ObjectRecord::value(record)).collect()
    }

    fn reserve(&self, memory: usize) -> Result<(), Interruption> {
        if self.cancellation.is_cancelled() {
            return Err(Interruption::Cancelled);
        }
        self.preview.as_ref().map_or(Ok(()), |(_, reservation)| reservation.grow_to(memory))
    }

    fn provider(&self, request: &Request) -> Result<ProviderResponse, ProviderError> {
        if let Some((runtime, reservation)) = &self.preview {
            let is_refused = self.permitted_queries.as_ref().is_some_and(|keys| !keys.contains(&request.key()));
            let mut asked = self.asked.lock().unwrap_or_else(PoisonError::into_inner);
            asked.queries.insert(request.key(), 0);
            asked.is_pending |= is_refused;
            drop(asked);
            if is_refused {
                return Ok(ProviderResponse::default());
            }
            let answer = runtime.block_on(reservation.cancelled().run_until_cancelled(self.providers.now(request)));
            return answer.unwrap_or(Err(ProviderError::Pending));
        }
        let (version, answer) = self.providers.last(request);
        let mut asked = self.asked.lock().unwrap_or_else(PoisonError::into_inner);
        asked.queries.insert(request.key(), version);
        match answer {
            // Continue with an empty result, to discover which other inputs the generators need.
            Err(ProviderError::Pending) => {
                asked.is_pending = true;
                Ok(ProviderResponse::default())
            }
            answer => answer,
        }
    }
}

fn too_many_references() -> String {
    format!("the ApplicationSet reads more than {REFERENCES_MAX} combinations of repository and revision")
}

/// Returns the names of the entries in a directory, each with whether it is a directory.
fn list(tree: &dyn Tree, directory: &str) -> Result<Vec<(String, bool)>, String> {
    let entries = tree.list(directory).map_err(|error| error.to_string())?.unwrap_or_default();
    Ok(entries.into_iter().map(|entry| (entry.name, entry.kind == EntryKind::Directory)).collect())
}

/// Returns `revision`, or `HEAD` if it is empty, as in Argo CD.
pub fn reference(revision: &str) -> &str {
    if revision.is_empty() { "HEAD" } else { revision }
}
