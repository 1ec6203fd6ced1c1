//! Decides which project each stored object counts against, and with how many bytes.

use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde_json::Value;
use windlass_formats::json;
use windlass_hub_core::state::{ObjectKey, ObjectRecord, State};
use windlass_model::{application::project_or_default, ids::Digest, resource::Kind};

use super::{Amounts, Quotas, add};
use crate::{agents::report_facts::ReportFacts, projects::matches_namespace};

pub(super) const COUNTED_KINDS: [Kind; 6] =
    [Kind::Application, Kind::ApplicationSet, Kind::Cluster, Kind::ConfigMap, Kind::RolloutPolicy, Kind::Secret];
/// The bytes that a Secret, ConfigMap or RolloutPolicy counts in addition to its content. They limit the empty ones.
const OBJECT_OVERHEAD: usize = 256;

/// The data that quotas and metrics count and that cannot be read from the replicated state.
pub trait StoredContent: Send + Sync {
    /// Returns the total size of a bundle's manifests, or zero if this hub lacks the bundle.
    fn bundle_bytes(&self, bundle: &Digest) -> usize;

    /// Returns the encrypted field `project` of a Secret, or an empty string.
    fn secret_project(&self, secret: &ObjectRecord) -> String;

    /// Returns the summaries of agents' detailed status reports, for each report that has a condition or a blocker.
    fn reports(&self, _details: &BTreeSet<Digest>) -> BTreeMap<Digest, Arc<ReportFacts>> {
        BTreeMap::new()
    }

    /// Returns the summary of a parent's detailed status report, or `None` if this hub lacks the report.
    fn report_facts(&self, _detail: &Digest) -> Option<Arc<ReportFacts>> {
        None
    }
}

/// The content of a hub that has no manifests and no keys.
#[derive(Clone, Copy, Debug)]
pub struct Unmeasured;

impl StoredContent for Unmeasured {
    fn bundle_bytes(&self, _: &Digest) -> usize {
        0
    }

    fn secret_project(&self, _: &ObjectRecord) -> String {
        String::new()
    }
}

/// The attribution of objects to projects in one state.
pub(super) struct Meter<'a> {
    pub(super) state: &'a State,
    pub(super) quotas: &'a Quotas,
    content: &'a dyn StoredContent,
    /// Each entry of `sourceNamespaces`, with its project.
    namespaces: OnceCell<Vec<(String, String)>>,
}

impl<'a> Meter<'a> {
    pub(super) const fn new(state: &'a State, content: &'a dyn StoredContent, quotas: &'a Quotas) -> Self {
        Self { state, quotas, content, namespaces: OnceCell::new() }
    }

    /// Returns the projects that an object counts against, with its amounts.
    pub(super) fn charges(&self, key: &ObjectKey, record: &ObjectRecord) -> Vec<(String, Amounts)> {
        let footprint = record.footprint();
        let (project, bytes) = (project_or_default(&footprint.project), footprint.bytes);
        match key.kind {
            Kind::Application => {
                // Measuring reads the bundle's index from the disk, which a project without a quota does not need.
                let assignment = self.state.assignment(&key.name).filter(|_| self.quotas.limits_bytes(project));
                let target = assignment.and_then(|it| it.target.as_ref());
                vec![(project.to_owned(), [1, 0, bytes + target.map_or(0, |it| self.content.bundle_bytes(&it.digest))])]
            }
            Kind::ApplicationSet => vec![(project.to_owned(), [0, 0, bytes])],
            Kind::Cluster if !footprint.project.is_empty() => vec![(project.to_owned(), [0, 1, bytes])],
            Kind::ConfigMap | Kind::RolloutPolicy | Kind::Secret => {
                let bytes = bytes + record.sealed.as_ref().map_or(0, Vec::len) + OBJECT_OVERHEAD;
                self.projects_of(key, record).into_iter().map(|project| (project, [0, 0, bytes])).collect()
            }
            Kind::AppProject
            | Kind::Cluster
            | Kind::Event
            | Kind::Namespace
            | Kind::PlacementDecision
            | Kind::Rollout => Vec::new(),
        }
    }

    /// Returns the projects of an object that has none in its spec. The parent comes last, because the author of an
    /// object can name any parent, but needs a permission for its namespace and for a Secret's project.
    fn projects_of(&self, key: &ObjectKey, record: &ObjectRecord) -> Vec<String> {
        let control = self.state.control_namespace();
        let mut projects = Vec::new();
        if key.name.namespace != control {
            projects = self.projects_in(&key.name.namespace);
        } else if key.kind == Kind::Secret {
            projects.extend(Some(self.content.secret_project(record)).filter(|project| !project.is_empty()));
        }
        if projects.is_empty() {
            let parent = record.parent(control).and_then(|parent| self.state.object(&ObjectKey::application(parent)));
            projects.extend(parent.map(|parent| parent.project().to_owned()));
        }
        projects
    }

    /// Returns the projects that list a namespace by its name, or else those that have a pattern for it.
    fn projects_in(&self, namespace: &str) -> Vec<String> {
        let entries = self.namespaces.get_or_init(|| {
            let mut entries = Vec::new();
            for (key, project) in self.state.objects(Kind::AppProject, Some(self.state.control_namespace())) {
                let spec = project.spec().unwrap_or_default();
                let listed = json::at(&spec, &["sourceNamespaces"]).and_then(Value::as_array).into_iter().flatten();
                entries.extend(listed.filter_map(Value::as_str).map(|it| (it.to_owned(), key.name.name.clone())));
            }
            entries
        });
        let is_named = entries.iter().any(|(entry, _)| entry == namespace);
        let is_match = |entry: &str| if is_named { entry == namespace } else { matches_namespace(entry, namespace) };
        let mut projects: Vec<String> = entries.iter().filter(|it| is_match(&it.0)).map(|it| it.1.clone()).collect();
        projects.dedup();
        projects
    }
}

/// Returns the amounts that each project uses.
#[must_use]
pub fn usage(state: &State, content: &dyn StoredContent) -> BTreeMap<String, Amounts> {
    let (quotas, mut used) = (Quotas::of(state), BTreeMap::new());
    let meter = Meter::new(state, content, &quotas);
    let objects = COUNTED_KINDS.into_iter().flat_map(|kind| state.objects(kind, None));
    for (project, amounts) in objects.flat_map(|(key, record)| meter.charges(key, record)) {
        add(used.entry(project).or_default(), amounts);
    }
    used
}
