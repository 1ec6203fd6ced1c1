//! The worker pool that turns an Application at a commit into a stored bundle, and the memo that avoids it.
//!
//! The renderer says which paths it read. If those have the same object ids at another commit and the parameters are the same,
//! the bundle is the same: a commit that touches one of 10,000 paths renders one Application.
//!
//! The renderer fetches nothing. Where it says that a kustomization or a chart needs something from elsewhere, that is fetched by the
//! sources, with the credentials of repositories that the project permits, and the rendering starts again.

mod fetching;
mod memo;
mod patience;
mod sources;
mod surroundings;
mod work;

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError, atomic::AtomicBool},
    time::Duration,
};

use tokio::sync::Semaphore;
use windlass_hub_core::planner::{self, Observed, ToRender};
use windlass_hub_state::{
    blobs::{BundleError, Bundles},
    repositories::Repositories,
};
use windlass_protocol::ids::Digest;
use windlass_render::{ChartDependency, Limits, Mounted, RenderError};
use windlass_source::Remotes;
use windlass_store::blobs::BlobLease;

use self::{
    fetching::FetchedCharts,
    memo::Memo,
    patience::{Patience, PutOff, Waiter},
    work::{Attempt, Part, Rendered, Work},
};

pub use self::{
    sources::{Named, Opened, revision},
    surroundings::Surroundings,
};

/// The memory of a string in a collection, in addition to its characters.
const STRING_OVERHEAD: usize = 48;
/// For a free worker: longer than a fleet's renderings wait for one another.
const PLACE_PATIENCE: Duration = Duration::from_secs(300);

/// Renders with a bounded number of workers. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Renderer {
    bundles: Bundles,
    surroundings: Arc<Surroundings>,
    limits: Limits,
    patience: Arc<Patience>,
    workers: Arc<Semaphore>,
    remotes: Remotes,
    memo: Arc<Mutex<Memo<Remembered>>>,
}

/// Paths of a tree and the object ids of what was there; none for what was not.
pub type ReadPaths = BTreeMap<String, Option<String>>;

#[derive(Debug)]
pub struct Rendering {
    /// The bundle, and what its manifests say for the status of the Application.
    pub observed: Observed,
    /// For each source, files that were passed over because they cannot be read.
    pub(crate) unreadable: Arc<[Vec<String>]>,
    /// Holds the bundle until it is committed.
    pub lease: Option<BlobLease>,
    /// All of each tree that it depends on: a commit that changes none of it gives the same. `None` when it depends on the commit itself.
    pub read: Option<Arc<[ReadPaths]>>,
}

/// Why there is no bundle.
#[derive(Debug)]
pub struct NotRendered {
    /// What is wrong, with file, line or field; each text is a condition of its own.
    pub problems: Vec<String>,
    /// Whether the same may work soon: something elsewhere could not be fetched.
    pub(crate) is_transient: bool,
}

impl From<Vec<String>> for NotRendered {
    fn from(problems: Vec<String>) -> Self {
        Self { problems, is_transient: false }
    }
}

/// One attempt's end without a bundle.
enum Refusal {
    /// URLs to be fetched first, for the source with this index.
    Remotes(usize, Vec<String>),
    /// The same for charts.
    Dependencies(usize, Vec<ChartDependency>),
    /// What is wrong with the source.
    Problems(Vec<String>),
    /// What is wrong with this hub: it says nothing of the source.
    Hub(String),
}

impl Refusal {
    fn of(index: usize, error: &RenderError) -> Self {
        let (remotes, dependencies) = (error.remotes(), error.dependencies());
        if !remotes.is_empty() {
            return Self::Remotes(index, remotes.into_iter().map(str::to_owned).collect());
        }
        if !dependencies.is_empty() {
            return Self::Dependencies(index, dependencies.into_iter().cloned().collect());
        }
        Self::Problems(error.problems.iter().map(ToString::to_string).collect())
    }
}

#[derive(Debug)]
struct Remembered {
    read: Arc<[ReadPaths]>,
    /// What the charts in it were told.
    told: Option<Digest>,
    observed: Observed,
    unreadable: Arc<[Vec<String>]>,
}

impl Remembered {
    /// Returns an estimate of its memory.
    fn bytes(&self) -> usize {
        let Observed { images, kinds, warnings, .. } = &self.observed;
        let paths = self.read.iter().flatten().flat_map(|(path, id)| std::iter::once(path).chain(id));
        let kinds = kinds.iter().flat_map(|(group, kind, namespace)| [group, kind, namespace]);
        let strings = paths.chain(kinds).chain(images).chain(warnings).chain(self.unreadable.iter().flatten());
        strings.map(|string| string.len() + STRING_OVERHEAD).sum()
    }
}

impl Renderer {
    /// With at most `workers` renderings at a time, each within `timeout`.
    #[must_use]
    pub fn new(
        bundles: Bundles,
        surroundings: Surroundings,
        remotes: Remotes,
        limits: Limits,
        timeout: Duration,
        workers: usize,
    ) -> Self {
        let workers = Arc::new(Semaphore::new(workers));
        let patience = Arc::new(Patience::new(timeout));
        let surroundings = Arc::new(surroundings);
        Self { bundles, surroundings, limits, patience, workers, remotes, memo: Arc::new(Mutex::new(Memo::new())) }
    }

    /// Renders an Application from its sources and stores the bundle; the lease holds it until it is committed.
    ///
    /// # Errors
    /// [`NotRendered`] says why.
    pub async fn render(
        &self,
        application: &ToRender,
        opened: &[Opened],
        repositories: &Repositories,
    ) -> Result<Rendering, NotRendered> {
        let mut parts = Part::all(application, opened, &self.surroundings.of(application));
        let revision = revision(opened.iter().map(|opened| &opened.commit));
        let mut charts = FetchedCharts::default();
        // Ends: each round mounts what was missing, and how much that may be is bounded.
        loop {
            match self.attempt(application, parts.clone(), &revision).await {
                Ok(rendering) => return Ok(rendering),
                Err(Refusal::Problems(problems)) => return Err(problems.into()),
                Err(Refusal::Hub(problem)) => return Err(NotRendered { problems: vec![problem], is_transient: true }),
                Err(Refusal::Remotes(index, urls)) => {
                    self.fetch(application, &urls, repositories, tree(&mut parts, index)?).await?
                }
                Err(Refusal::Dependencies(index, wanted)) => {
                    charts.begin(index);
                    self.bring(application, wanted, repositories, &mut charts, tree(&mut parts, index)?).await?;
                }
            }
        }
    }

    async fn attempt(&self, application: &ToRender, parts: Vec<Part>, revision: &str) -> Result<Rendering, Refusal> {
        let given_up = Arc::new(AtomicBool::new(false));
        let work =
            Work { renderer: self.clone(), parts, revision: revision.to_owned(), given_up: Arc::clone(&given_up) };
        let _waiter = Waiter(given_up);
        let place = tokio::time::timeout(PLACE_PATIENCE, Arc::clone(&self.workers).acquire_owned()).await;
        let permit = match place {
            Ok(Ok(permit)) => permit,
            Ok(Err(_)) => return Err(Refusal::Hub("the hub shuts down".to_owned())),
            Err(_) => {
                let seconds = PLACE_PATIENCE.as_secs();
                let problem = format!("all limits.renderers of this hub were busy for {seconds} s");
                return Err(Refusal::Hub(problem));
            }
        };
        let (project, name) = (&application.project, application.application().to_string());
        let rendering = Digest::of(format!("{name} {revision}").as_bytes());
        let patience = self.patience.of(project, &name, &rendering).map_err(|put_off| wait(&put_off))?;
        let running = tokio::task::spawn_blocking(move || {
            // Held by the thread, not by the waiter: a rendering that overruns still counts.
            (work.run(), permit)
        });
        let (rendered, permit) = match tokio::time::timeout(patience, running).await {
            Ok(Ok((result, permit))) => {
                self.patience.ended(project, &name, &rendering);
                (result?, permit)
            }
            Ok(Err(error)) => return Err(Refusal::Hub(format!("the renderer ended: {error}"))),
            Err(_) => {
                return Err(match self.patience.overran(project, &name, rendering, patience) {
                    Some(put_off) => wait(&put_off),
                    None => {
                        let seconds = patience.as_secs();
                        let problem = format!("rendering took longer than limits.render_seconds = {seconds}");
                        Refusal::Problems(vec![problem])
                    }
                });
            }
        };
        let Rendered { key, told, bundle, observed, unreadable, read, depends } = match rendered {
            Attempt::Known(rendering) => return Ok(*rendering),
            Attempt::New(rendered) => *rendered,
        };
        let stored = self.bundles.save_releasing(bundle, permit).await;
        let lease = stored.map_err(|error| Refusal::Hub(error.to_string()))?;
        let (kept, files) = (observed.clone(), Arc::clone(&unreadable));
        self.remember(key, Remembered { read: Arc::clone(&read), told, observed: kept, unreadable: files });
        Ok(Rendering { observed, unreadable, lease: Some(lease), read: depends.then_some(read) })
    }

    /// Has the blobs of these leases on a majority of hubs: to be awaited before their digests are proposed.
    ///
    /// # Errors
    /// [`BundleError`] names the hubs that did not answer.
    pub async fn secure<'a>(&self, leases: impl IntoIterator<Item = &'a BlobLease>) -> Result<(), BundleError> {
        self.bundles.secure(leases).await
    }

    /// Answers what Rollouts have to know of the contents of bundles.
    pub async fn compare(&self, comparisons: Vec<planner::Comparison>) -> windlass_hub_core::Command {
        let mut compared = Vec::new();
        for comparison in comparisons {
            let found = self.bundles.indexes(comparison.bundles.clone()).await.unwrap_or_default();
            let contents: Vec<_> = found.iter().map(|resources| resources.as_slice()).collect();
            compared.push(comparison.answer(&contents));
        }
        windlass_hub_core::Command::Compared { compared }
    }

    fn remember(&self, key: Digest, remembered: Remembered) {
        let bytes = remembered.bytes();
        self.memo.lock().unwrap_or_else(PoisonError::into_inner).insert(key, remembered, bytes);
    }

    fn remembered(&self, key: &Digest) -> Option<Arc<Remembered>> {
        self.memo.lock().unwrap_or_else(PoisonError::into_inner).get(key)
    }
}

/// What others of a project have done to a rendering.
fn wait(PutOff { slow, wait }: &PutOff) -> Refusal {
    let slow = if slow.is_empty() { "others of its project".to_owned() } else { slow.join(", ") };
    let seconds = wait.as_secs().max(1);
    Refusal::Hub(format!(
        "rendered with more time in {seconds} s: {slow} took longer than limits.render_seconds, and must not hold up the rest"
    ))
}

/// Where to put what a source has asked for.
fn tree(parts: &mut [Part], index: usize) -> Result<&mut Mounted, NotRendered> {
    parts
        .get_mut(index)
        .map(|part| &mut part.tree)
        .ok_or_else(|| vec![format!("spec.sources[{index}] is not there")].into())
}
