//! Keeps uploaded files from revealing other files.
//!
//! Invariant: with uploaded files, a caller without `override` makes a plan read only those files, and the files and remote
//! inputs that the caller's own Applications read on the base branch. An uploaded kustomization or chart could otherwise
//! print any file of any repository of the project.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, atomic::AtomicBool},
};

use futures::{StreamExt as _, stream};
use tokio::sync::OnceCell;
use windlass_decide::{
    change_plan::Finding,
    planner::{PreparedApplication, RenderableApplication},
    projects::PLAN_PLUGINS_ANNOTATION,
};
use windlass_hub_core::ObjectKey;
use windlass_model::{ids::NamespacedName, repository_url::RepositoryUrl, resource::Kind};
use windlass_render::{Entry, Remote, Tree, TreeError};

use super::{IN_FLIGHT, PlanRun, PlanState, Side, living, overlay::LocalFiles};
use crate::rendering::{Captured, NotRendered, OpenedSource, Rendering, SourceRef};

/// The maximum number of Applications with different sources that one plan renders to learn which files they read.
const READERS_MAX: usize = 1_000;

type Paths = Arc<Mutex<BTreeSet<String>>>;
/// The ApplicationSet that reads some paths (`None` for Applications), and their repository and chart.
type PathsKey = (Option<NamespacedName>, String, String);
/// The first file that a render or a generator was refused.
pub(super) type Refusal = Arc<OnceLock<String>>;

/// The inputs that the caller's Applications and ApplicationSets are known to read.
#[derive(Default)]
pub(super) struct ReadableInputs {
    files: Mutex<BTreeMap<PathsKey, Paths>>,
    remotes: Mutex<BTreeSet<String>>,
    /// Set once the inputs of all the caller's Applications are known.
    is_complete: OnceCell<()>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl ReadableInputs {
    fn paths(&self, set: Option<&NamespacedName>, source: &SourceRef) -> Paths {
        let key =
            (set.cloned(), RepositoryUrl::new(&source.repository.url).identity(), source.repository.origin().chart);
        Arc::clone(lock(&self.files).entry(key).or_default())
    }
}

enum Mode {
    /// Records the paths whose IDs are requested, which a render does for all of its inputs, also if it is cached.
    /// `includes_reads` also records those of a generator, or of a render that fails.
    Record { includes_reads: bool },
    /// Refuses to read a file that was neither recorded nor uploaded.
    Confine { uploads: Option<Arc<LocalFiles>>, refusal: Refusal },
}

struct WatchedTree {
    tree: Arc<dyn Tree>,
    paths: Paths,
    mode: Mode,
}

impl Tree for WatchedTree {
    fn read(&self, path: &str) -> Result<Option<Arc<[u8]>>, TreeError> {
        let content = self.tree.read(path);
        match &self.mode {
            Mode::Record { includes_reads } => lock(&self.paths).extend(includes_reads.then(|| path.to_owned())),
            Mode::Confine { uploads, refusal } => {
                let real = self.tree.without_links(path).ok().flatten();
                let is_uploaded = uploads.as_ref().is_some_and(|it| it.contains(real.as_deref().unwrap_or(path)));
                if matches!(content, Ok(Some(_))) && !is_uploaded && !lock(&self.paths).contains(path) {
                    refusal.get_or_init(|| format!("the file {path}"));
                    return Err(TreeError::Io { path: path.to_owned(), message: "permission denied".to_owned() });
                }
            }
        }
        content
    }

    fn list(&self, path: &str) -> Result<Option<Vec<Entry>>, TreeError> {
        self.tree.list(path)
    }

    fn object_id(&self, path: &str) -> Result<Option<String>, TreeError> {
        if matches!(self.mode, Mode::Record { .. }) {
            lock(&self.paths).insert(path.to_owned());
        }
        self.tree.object_id(path)
    }

    fn without_links(&self, path: &str) -> Result<Option<String>, TreeError> {
        self.tree.without_links(path)
    }

    fn is_executable(&self, path: &str) -> bool {
        self.tree.is_executable(path)
    }

    fn remote(&self, url: &str) -> Option<Remote> {
        self.tree.remote(url)
    }

    fn given_up(&self) -> Option<Arc<AtomicBool>> {
        self.tree.given_up()
    }
}

impl PlanRun {
    fn confine(&self, tree: Arc<dyn Tree>, paths: Paths, source: &SourceRef, refusal: &Refusal) -> Arc<dyn Tree> {
        let is_reached = self.change.reaches(&source.repository.url, &source.reference);
        let uploads = is_reached.then(|| Arc::clone(&self.change.files));
        Arc::new(WatchedTree { tree, paths, mode: Mode::Confine { uploads, refusal: Arc::clone(refusal) } })
    }

    /// Returns the files for a Git generator. On the base branch, its reads are recorded. In the change, it can repeat
    /// them if `may_repeat` is set.
    pub(super) fn watch_generator(
        &self,
        tree: Arc<dyn Tree>,
        (set, source, side): (&NamespacedName, &SourceRef, Side),
        may_repeat: bool,
        refusal: &Refusal,
    ) -> Arc<dyn Tree> {
        if self.change.files.len() == 0 || self.access.may_override_all() {
            return tree;
        }
        let paths = self.readable.paths(Some(set), source);
        match side {
            Side::Base => Arc::new(WatchedTree { tree, paths, mode: Mode::Record { includes_reads: true } }),
            Side::Proposed => self.confine(tree, if may_repeat { paths } else { Paths::default() }, source, refusal),
        }
    }

    /// Renders an Application from the inputs that the caller may read.
    pub(super) async fn render_readable(
        &self,
        stage: &PlanState,
        application: &RenderableApplication,
        opened: &[OpenedSource],
        side: Side,
    ) -> Result<(Result<Rendering, NotRendered>, Captured), Finding> {
        let name = application.application();
        if side == Side::Base
            || self.change.files.len() == 0
            || self.access.may_override(&[&self.live.state, &stage.state], name)
        {
            let captured = Captured::new(side == Side::Proposed, None);
            return Ok(self.services.renderer.render(application, opened, &self.repositories, captured).await);
        }
        // Most changes need only the Application's own inputs, which saves rendering all others.
        if !self.readable.is_complete.initialized() {
            Box::pin(self.record_inputs(name)).await;
            if let Ok(rendered) = Box::pin(self.render_confined(application, opened)).await {
                return Ok(rendered);
            }
        }
        self.readable.is_complete.get_or_init(|| Box::pin(self.record_all_inputs())).await;
        Box::pin(self.render_confined(application, opened)).await.map_err(|input| {
            Finding::not_planned(format!(
                "with the uploaded files it needs {input}, which none of your Applications reads yet. That requires the \
                 RBAC permission `applications, override`: push the change, and plan it with --revision"
            ))
        })
    }

    /// Renders an Application from the known inputs. The error names an input that it was refused.
    async fn render_confined(
        &self,
        application: &RenderableApplication,
        opened: &[OpenedSource],
    ) -> Result<(Result<Rendering, NotRendered>, Captured), String> {
        let (refusal, sources) = (Refusal::default(), SourceRef::followed(application, &self.repositories));
        let confine = |(opened, source): (&OpenedSource, &SourceRef)| {
            let paths = self.readable.paths(None, source);
            // A chart is published as a whole, and another version of it has other files.
            let is_known_chart = !source.repository.origin().chart.is_empty() && !lock(&paths).is_empty();
            opened.with_tree(|tree| if is_known_chart { tree } else { self.confine(tree, paths, source, &refusal) })
        };
        let confined: Vec<OpenedSource> = opened.iter().zip(&sources).map(confine).collect();
        let captured = Captured::new(true, Some(lock(&self.readable.remotes).clone()));
        let (result, captured) =
            self.services.renderer.render(application, &confined, &self.repositories, captured).await;
        match refusal.get().or(captured.refused_remote.as_ref()).cloned() {
            Some(input) => Err(input),
            None => Ok((result, captured)),
        }
    }

    /// Records the inputs of a live Application on the base branch, if the caller may plan it.
    async fn record_inputs(&self, name: &NamespacedName) {
        let live = self.live.state.as_ref();
        let stored = living(live, &ObjectKey::application(name)).filter(|_| self.access.may_plan(&[live], name));
        let Some(record) = stored else { return };
        let PreparedApplication::Render(mut application) = self.live.applications.prepare(name, record) else { return };
        let Ok(opened) = self.open_permitted(&self.live, record, &mut application, Side::Base).await else { return };
        // A plugin receives the whole repository, whichever files it uses.
        let project = live.object(&live.control_key(Kind::AppProject, record.project()));
        let includes_reads = !project.is_some_and(|it| it.has_annotation_where(PLAN_PLUGINS_ANNOTATION, |_| true));
        let sources = SourceRef::followed(&application, &self.repositories);
        let record = |(opened, source): (&OpenedSource, &SourceRef)| {
            let (paths, mode) = (self.readable.paths(None, source), Mode::Record { includes_reads });
            opened.with_tree(|tree| Arc::new(WatchedTree { tree, paths, mode }))
        };
        let recorded: Vec<OpenedSource> = opened.iter().zip(&sources).map(record).collect();
        let (_, captured) =
            self.services.renderer.render(&application, &recorded, &self.repositories, Captured::default()).await;
        lock(&self.readable.remotes).extend(captured.remotes);
    }

    async fn record_all_inputs(&self) {
        let live = self.live.state.as_ref();
        let mut readers = BTreeMap::new();
        for (key, record) in live.objects(Kind::Application, None) {
            if readers.len() < READERS_MAX && self.access.may_plan(&[live], &key.name) {
                let spec = record.spec().unwrap_or_default();
                let sources = ["project", "source", "sources"].map(|field| spec.get(field).map(ToString::to_string));
                readers.entry(sources).or_insert(&key.name);
            }
        }
        let mut renders = Vec::new();
        for name in readers.into_values() {
            renders.push(Box::pin(self.record_inputs(name)));
        }
        stream::iter(renders).buffer_unordered(IN_FLIGHT).collect::<()>().await;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use windlass_render::MemoryTree;

    use super::*;

    const PATHS: [&str; 5] = ["bank/secret", "base/map", "shop/map", "shop/unused", "top"];

    proptest! {
        #![proptest_config(crate::testing::seeded())]

        #[test]
        fn only_recorded_and_uploaded_files_can_be_read(recorded: [bool; 5], uploaded: [bool; 5], is_reached: bool) {
            let chosen = |flags: [bool; 5]| PATHS.into_iter().zip(flags).filter_map(|(path, it)| it.then_some(path));
            let commit: Arc<dyn Tree> = Arc::new(MemoryTree::new(PATHS.map(|path| (path, "committed"))));
            let (paths, mode) = (Paths::default(), Mode::Record { includes_reads: false });
            let base = WatchedTree { tree: Arc::clone(&commit), paths: Arc::clone(&paths), mode };
            for path in chosen(recorded).chain(["", "bank", "shop"]) {
                base.object_id(path).unwrap();
            }
            let files = chosen(uploaded).map(|path| (path.to_owned(), Some(String::new())));
            let files = Arc::new(LocalFiles::decode(files.collect()).unwrap());
            let tree = if is_reached { files.over(commit) } else { commit };
            for (index, path) in PATHS.into_iter().enumerate() {
                let refusal = Refusal::default();
                let uploads = is_reached.then(|| Arc::clone(&files));
                let mode = Mode::Confine { uploads, refusal: Arc::clone(&refusal) };
                let confined = WatchedTree { tree: Arc::clone(&tree), paths: Arc::clone(&paths), mode };
                let is_readable = recorded[index] || (is_reached && uploaded[index]);
                prop_assert_eq!(confined.read("missing"), Ok(None));
                prop_assert_eq!(confined.read(path).ok(), tree.read(path).ok().filter(|_| is_readable));
                prop_assert_eq!(refusal.get().is_none(), is_readable);
            }
        }
    }
}
