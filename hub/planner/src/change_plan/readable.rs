//! Keeps uploaded files from revealing other files.
//!
//! Invariant: with uploaded files, a caller without `override` makes a plan read only those files, and the files and remote
//! inputs that the caller's own Applications read on the base branch. An uploaded kustomization or chart could otherwise
//! print any file of any repository of the project. Of other files, it reveals only the names in the directories that those
//! Applications list or have as their path.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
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

use super::{
    IN_FLIGHT, PlanRun, PlanState, Side,
    confined_tree::{ConfinedTree, KnownPaths, RecordingTree, Withheld, lock},
    living,
};
use crate::rendering::{Captured, ChangedBranch as _, NotRendered, OpenedSource, Rendering, SourceRef};

/// The maximum number of Applications with different sources that one plan renders to learn which files they read.
const READERS_MAX: usize = 1_000;

/// The result of a render.
type Rendered = (Result<Rendering, NotRendered>, Captured);

/// The inputs that the caller's Applications are known to read.
#[derive(Default)]
pub(super) struct ReadableInputs {
    /// The paths, by repository and chart.
    files: Mutex<BTreeMap<(String, String), KnownPaths>>,
    remotes: Mutex<BTreeSet<String>>,
    /// Set once the inputs of all the caller's Applications are known.
    is_complete: OnceCell<()>,
}

impl ReadableInputs {
    fn paths(&self, source: &SourceRef) -> KnownPaths {
        let key = (RepositoryUrl::new(&source.repository.url).identity(), source.repository.origin().chart);
        Arc::clone(lock(&self.files).entry(key).or_default())
    }
}

/// Returns the advice for a render that needs `input`.
fn advice(input: &str) -> String {
    format!(
        "none of your Applications reads {input}. Reading it with uploaded files requires the RBAC permission \
         `applications, override`: push the change, and plan it with --revision"
    )
}

impl PlanRun {
    /// Renders an Application from the inputs that the caller may read.
    pub(super) async fn render_readable(
        &self,
        stage: &PlanState,
        application: &RenderableApplication,
        opened: &[OpenedSource],
        side: Side,
    ) -> Result<Rendered, Finding> {
        let name = application.application();
        if side == Side::Base
            || self.change.files.len() == 0
            || self.access.may_override(&[&self.live.state, &stage.state], name)
        {
            let captured = Captured::new((side == Side::Proposed).then(|| Arc::clone(&self.change) as _), None);
            return Ok(self.services.renderer.render(application, opened, &self.repositories, captured).await);
        }
        // Most changes need only the Application's own inputs, which saves rendering all others.
        if !self.readable.is_complete.initialized() {
            Box::pin(self.record_inputs(name)).await;
            let (rendered, withheld) = Box::pin(self.render_confined(application, opened)).await;
            if withheld == Withheld::default() {
                return Ok(rendered);
            }
        }
        self.readable.is_complete.get_or_init(|| Box::pin(self.record_all_inputs())).await;
        let (mut rendered, Withheld { refused, guessed }) = Box::pin(self.render_confined(application, opened)).await;
        match (&mut rendered.0, refused, guessed) {
            (_, Some(input), _) => return Err(Finding::not_planned(advice(&input))),
            (Err(error), None, Some(path)) => {
                let problems = error.problems.join("; ");
                return Err(Finding::not_planned(format!("{problems}. The cause may be that {}", advice(&path))));
            }
            (Ok(rendering), None, Some(path)) => {
                let warning = format!("the result may be incomplete, because {}", advice(&path));
                rendering.observed.warnings.push(warning);
            }
            (_, None, None) => {}
        }
        Ok(rendered)
    }

    /// Renders an Application from the known inputs.
    async fn render_confined(
        &self,
        application: &RenderableApplication,
        opened: &[OpenedSource],
    ) -> (Rendered, Withheld) {
        let (withheld, sources) =
            (Arc::<Mutex<Withheld>>::default(), SourceRef::followed(application, &self.repositories));
        let may_be_archived = self.permits_plugins(&application.project);
        let confine = |(opened, source): (&OpenedSource, &SourceRef)| {
            let (paths, withheld) = (self.readable.paths(source), Arc::clone(&withheld));
            // A chart is published as a whole, and another version of it has other files.
            if !source.repository.origin().chart.is_empty() && !lock(&paths).is_empty() {
                return opened.with_tree(|tree| tree);
            }
            let is_reached = self.change.reaches(&source.repository.url, &source.reference);
            let uploads = if is_reached { Arc::clone(&self.change.files) } else { Arc::default() };
            opened.with_tree(|tree| Arc::new(ConfinedTree { tree, paths, uploads, may_be_archived, withheld }))
        };
        let confined: Vec<OpenedSource> = opened.iter().zip(&sources).map(confine).collect();
        let captured = Captured::new(Some(Arc::clone(&self.change) as _), Some(lock(&self.readable.remotes).clone()));
        let rendered = self.services.renderer.render(application, &confined, &self.repositories, captured).await;
        let mut withheld = lock(&withheld).clone();
        withheld.refused = withheld.refused.or_else(|| rendered.1.refused_remote.clone());
        (rendered, withheld)
    }

    fn permits_plugins(&self, project: &str) -> bool {
        let live = self.live.state.as_ref();
        let project = live.object(&live.control_key(Kind::AppProject, project));
        project.is_some_and(|it| it.has_annotation_where(PLAN_PLUGINS_ANNOTATION, |_| true))
    }

    /// Records the inputs of a live Application on the base branch, if the caller may plan it.
    async fn record_inputs(&self, name: &NamespacedName) {
        let live = self.live.state.as_ref();
        let stored = living(live, &ObjectKey::application(name)).filter(|_| self.access.may_plan(&[live], name));
        let Some(record) = stored else { return };
        let PreparedApplication::Render(mut application) = self.live.applications.prepare(name, record) else { return };
        let Ok(opened) = self.open_permitted(&self.live, record, &mut application, Side::Base).await else { return };
        // A plugin receives the whole repository, whichever files it uses.
        let includes_reads = !self.permits_plugins(record.project());
        let sources = SourceRef::followed(&application, &self.repositories);
        for (written, source) in application.sources.iter().zip(&sources).filter(|(it, _)| !it.path.is_empty()) {
            let parts: Vec<&str> = written.path.split('/').filter(|part| !matches!(*part, "" | ".")).collect();
            lock(&self.readable.paths(source)).insert(parts.join("/"));
        }
        let record = |(opened, source): (&OpenedSource, &SourceRef)| {
            let paths = self.readable.paths(source);
            opened.with_tree(|tree| Arc::new(RecordingTree { tree, paths, includes_reads }))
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
