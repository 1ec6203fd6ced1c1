//! What the repository makes: every Application, written or generated, with its manifests.
//!
//! A source is rendered when its path is in this repository. `repoURL` says little about that (forks, mirrors, other
//! protocols), so the path is looked for: from the root first, then from the directories above the Application's own file, for
//! repositories that lie inside of another one.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use windlass_hub_core::{
    generate::{
        ClusterView, GenerateLimits, Generated, GeneratorRun, Selection, SourceFile, SourceUnavailable, Sources,
        generate,
    },
    planner::sets::capacity,
    projects::ResolvedDestination,
};
use windlass_protocol::{
    ids::NamespacedName,
    json,
    jsonnet::Evaluator,
    manifest::{self, ResourceKey, Scope},
    message::tracking_name,
    resource::{
        AppProjectSpec, ApplicationSetSpec, ApplicationSource, ApplicationSpec, CONTROL_NAMESPACE, ClusterSpec,
        Destination, GitItem, IN_CLUSTER_NAME, IN_CLUSTER_SERVER, SETTINGS_CONFIG_MAP, allows_unresolved_secrets,
        parse,
    },
};
use windlass_render::{
    BuildEnvironment, Chance, Circumstances, EntryKind, RenderError, Rendered, Request, Tree, render,
};

use crate::{
    Limits,
    policies::{self, PolicyReach},
    repository::{Document, File, Repository, Spot, join, parent},
};

/// Applications, sets and projects.
pub(crate) struct Fleet<'r> {
    pub(crate) projects: BTreeMap<&'r str, Project<'r>>,
    pub(crate) applications: Vec<Application<'r>>,
    /// Sets that could not be generated, and why.
    pub(crate) failed_sets: Vec<(Document<'r>, String)>,
    pub(crate) policies: Vec<PolicyReach>,
}

/// An AppProject that can be read.
pub(crate) struct Project<'r> {
    pub(crate) document: Document<'r>,
    pub(crate) spec: AppProjectSpec,
}

/// An Application, and where it is written.
pub(crate) struct Application<'r> {
    /// The Application, or the ApplicationSet that makes it.
    pub(crate) document: Document<'r>,
    pub(crate) generated: bool,
    pub(crate) name: NamespacedName,
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) finalizers: bool,
    pub(crate) allows_unresolved_secrets: bool,
    pub(crate) spec: ApplicationSpec,
    pub(crate) sources: Vec<Source>,
}

/// A source of an Application that lies in this repository.
pub(crate) struct Source {
    /// Its field: `source`, or `sources` and a number.
    pub(crate) field: Vec<String>,
    /// The directory, from the root of the tree.
    pub(crate) path: String,
    /// What was written, with `path` from the root of the tree.
    pub(crate) source: ApplicationSource,
    pub(crate) outcome: Result<Rendered, RenderError>,
}

impl<'r> Fleet<'r> {
    /// Generates and renders.
    pub(crate) fn of(
        repository: &'r Repository<'_>,
        limits: &Limits,
        jsonnet: Option<&'static dyn Evaluator>,
        notes: &mut Vec<String>,
    ) -> Self {
        let projects = repository.of_kind("argoproj.io", "AppProject").filter_map(|document| {
            let spec = parse("spec", document.value.get("spec")?).ok()?.value;
            Some((document.name(), Project { document, spec }))
        });
        let projects: BTreeMap<&str, Project<'r>> = projects.collect();
        let mut applications: Vec<Application<'r>> =
            repository.of_kind("argoproj.io", "Application").filter_map(written).collect();
        let mut failed_sets = Vec::new();
        let clusters = clusters(repository);
        let mut generated_bytes = 0;
        for set in repository.of_kind("argoproj.io", "ApplicationSet") {
            match made_by(repository.tree, set, &clusters, &mut generated_bytes) {
                Ok(made) => applications.extend(made),
                Err(message) => failed_sets.push((set, message)),
            }
        }
        // Labels are enough for these, so that all Applications count.
        let policies = policies::of(repository, &projects, &applications, &clusters);
        if applications.len() > limits.applications {
            let (all, most) = (applications.len(), limits.applications);
            notes.push(format!("{most} of {all} Applications were judged"));
            applications.truncate(most);
        }
        let build_options = build_options(repository);
        for application in &mut applications {
            application.render(repository.tree, build_options, jsonnet);
        }
        Self { projects, applications, failed_sets, policies }
    }
}

impl<'r> Application<'r> {
    /// What stands at a path of the Application, wherever that is written.
    pub(crate) fn at(&self, path: &[&str]) -> Spot<'r> {
        let prefix: &[&str] = if self.generated { &["spec", "template"] } else { &[] };
        self.document.at(&[prefix, path].concat())
    }

    /// Every source with its field, whether or not it lies in this repository; `sources` wins, as in the hub.
    pub(crate) fn written_sources(&self) -> impl Iterator<Item = (Vec<String>, &ApplicationSource)> {
        let several = !self.spec.sources.is_empty();
        let all = if several { &self.spec.sources } else { self.spec.source.as_slice() };
        all.iter().enumerate().map(move |(index, source)| {
            let field = if several { vec!["sources".to_owned(), index.to_string()] } else { vec!["source".to_owned()] };
            (field, source)
        })
    }

    /// What stands at a path of one of its sources.
    pub(crate) fn at_source(&self, source: &Source, path: &[&str]) -> Spot<'r> {
        self.at_source_field(&source.field, path)
    }

    /// The same, for a field of [`Self::written_sources`].
    pub(crate) fn at_source_field(&self, field: &[String], path: &[&str]) -> Spot<'r> {
        let field = field.iter().map(String::as_str);
        let whole: Vec<&str> = std::iter::once("spec").chain(field).chain(path.iter().copied()).collect();
        self.at(&whole)
    }

    /// How people call it.
    pub(crate) fn title(&self) -> String {
        let Self { name: NamespacedName { name, .. }, .. } = self;
        if self.generated { format!("'{name}' (of the set '{}')", self.document.name()) } else { format!("'{name}'") }
    }

    pub(crate) fn destination(&self) -> ResolvedDestination {
        ResolvedDestination::as_written(&self.spec.destination)
    }

    /// One word for its cluster.
    pub(crate) fn cluster(&self) -> &str {
        match &self.spec.destination {
            Destination { name, .. } if name == IN_CLUSTER_NAME => IN_CLUSTER_SERVER,
            Destination { server, name, .. } if server.is_empty() => name,
            Destination { server, .. } => server,
        }
    }

    /// Everything that it deploys, with the namespaces that it will have.
    pub(crate) fn objects(&self) -> impl Iterator<Item = (ResourceKey, &Value, &Source)> {
        let rendered = self.sources.iter().filter_map(|source| Some((source, source.outcome.as_ref().ok()?)));
        rendered.flat_map(move |(source, rendered)| {
            rendered.manifests.iter().map(move |manifest| {
                let mut key = ResourceKey::of(manifest);
                match manifest::scope(&key.group, &key.kind) {
                    Some(Scope::Cluster) => key.namespace.clear(),
                    _ if key.namespace.is_empty() => key.namespace.clone_from(&self.spec.destination.namespace),
                    _ => {}
                }
                (key, manifest, source)
            })
        })
    }

    /// Where `$ref` leads from a source that was found at `path`: only those of its own repository and revision are here.
    fn references(&self, source: &ApplicationSource, path: &str) -> BTreeMap<String, Option<String>> {
        let root = path.strip_suffix(source.path.trim_start_matches("./").trim_matches('/')).unwrap_or_default();
        let place = |other: &ApplicationSource| {
            let is_here = other.repo_url == source.repo_url && other.target_revision == source.target_revision;
            (other.reference.clone(), is_here.then(|| root.to_owned()))
        };
        self.spec.sources.iter().map(place).collect()
    }

    fn render(&mut self, tree: &dyn Tree, build_options: &str, jsonnet: Option<&'static dyn Evaluator>) {
        let mut sources = Vec::new();
        for (field, source) in self.written_sources().filter(|(_, source)| !source.repo_url.starts_with("oci://")) {
            let Some(path) = locate(tree, &self.document.file.path, &source.path) else { continue };
            let references = self.references(source, &path);
            let source = ApplicationSource { path: path.clone(), ..source.clone() };
            let environment = BuildEnvironment {
                app_name: self.name.name.clone(),
                tracking_name: tracking_name(&self.name),
                app_namespace: self.spec.destination.namespace.clone(),
                project_name: self.spec.project_name().to_owned(),
                kustomize_build_options: build_options.to_owned(),
                // Any chance will do: nobody uses what comes out.
                chance: Chance::Fresh(Circumstances { now_millis: 0, seed: [0; 32] }),
                references,
                jsonnet,
                is_listed_source: !self.spec.sources.is_empty(),
                allows_unresolved_secrets: self.allows_unresolved_secrets,
                ..BuildEnvironment::default()
            };
            let limits = windlass_render::Limits::default();
            let outcome = render(&Request { tree, source: &source, environment: &environment, limits: &limits });
            sources.push(Source { field, path, source, outcome });
        }
        self.sources = sources;
    }
}

/// How kustomizations are built: as `argocd-cm` says it, if that is here. Else nobody can tell, and charts may well be allowed.
fn build_options<'r>(repository: &'r Repository<'_>) -> &'r str {
    let settings = repository.of_kind("", "ConfigMap").find(|map| map.name() == SETTINGS_CONFIG_MAP);
    settings.map_or("--enable-helm", |settings| settings.text(&["data", "kustomize.buildOptions"]))
}

fn written(document: Document<'_>) -> Option<Application<'_>> {
    let spec: ApplicationSpec = parse("spec", document.value.get("spec")?).ok()?.value;
    let namespace = document.text(&["metadata", "namespace"]);
    let namespace = if namespace.is_empty() { CONTROL_NAMESPACE } else { namespace };
    let labels = json::at(document.value, &["metadata", "labels"]).and_then(Value::as_object).into_iter().flatten();
    let labels = labels.filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned())));
    let finalizers = json::at(document.value, &["metadata", "finalizers"]).and_then(Value::as_array);
    Some(Application {
        document,
        generated: false,
        name: NamespacedName::new(namespace, document.name()),
        labels: labels.collect(),
        finalizers: finalizers.is_some_and(|list| !list.is_empty()),
        allows_unresolved_secrets: allows_unresolved_secrets(document.value),
        spec,
        sources: Vec::new(),
    })
}

/// The Applications of a set. The repository's root may be any directory above the set's file: the first that gives some wins.
/// `total` is the size of the Applications of all sets so far, which the hub limits.
fn made_by<'r>(
    tree: &dyn Tree,
    set: Document<'r>,
    clusters: &[ClusterView],
    total: &mut usize,
) -> Result<Vec<Application<'r>>, String> {
    let spec = set.value.get("spec").unwrap_or(&Value::Null);
    // A wrong type is told by the rule that checks schemas; what a network would answer is not known here.
    let (Ok(spec), false) = (parse::<ApplicationSetSpec>("spec", spec), asks_network(set)) else {
        return Ok(Vec::new());
    };
    let namespace = set.text(&["metadata", "namespace"]);
    let namespace = if namespace.is_empty() { CONTROL_NAMESPACE } else { namespace };
    let name = NamespacedName::new(namespace, set.name());
    let mut result = Ok(Vec::new());
    for root in above(&set.file.path) {
        let sources = Folder { tree, root };
        let limits = GenerateLimits::default();
        let mut run = GeneratorRun::from(generate(&name, &spec.value, clusters, &sources, &limits));
        let growth = capacity::enforce(&mut run, *total, |_| None, &limits);
        match run.result {
            Ok(made) if !made.is_empty() => {
                *total += growth;
                return Ok(made.into_iter().filter_map(|one| application(set, one)).collect());
            }
            Ok(_) => {}
            Err(error) => result = Err(error.to_string()),
        }
    }
    result
}

/// Whether a generator, or one inside of another, asks a service.
fn asks_network(set: Document<'_>) -> bool {
    const SERVICES: [&str; 4] = ["scmProvider", "pullRequest", "plugin", "clusterDecisionResource"];
    let mut open: Vec<&Value> = json::at(set.value, &["spec", "generators"]).into_iter().collect();
    while let Some(value) = open.pop() {
        match value {
            Value::Array(items) => open.extend(items),
            Value::Object(map) if SERVICES.iter().any(|name| map.contains_key(*name)) => return true,
            Value::Object(map) => {
                open.extend(["matrix", "merge", "generators"].iter().filter_map(|name| map.get(*name)))
            }
            _ => {}
        }
    }
    false
}

fn application(set: Document<'_>, made: Generated) -> Option<Application<'_>> {
    Some(Application {
        document: set,
        generated: true,
        name: NamespacedName::new(made.namespace, made.name),
        labels: made.labels,
        finalizers: !made.finalizers.is_empty(),
        allows_unresolved_secrets: allows_unresolved_secrets(
            &serde_json::json!({"metadata": {"annotations": made.annotations}}),
        ),
        spec: parse("spec", &made.spec).ok()?.value,
        sources: Vec::new(),
    })
}

/// The clusters that the repository registers.
fn clusters(repository: &Repository<'_>) -> Vec<ClusterView> {
    let texts = |value: &Value, field: &str| {
        let entries = json::at(value, &["metadata", field]).and_then(Value::as_object).into_iter().flatten();
        entries.filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned()))).collect()
    };
    let written = repository.of_kind("windlass.io", "Cluster").map(|document| {
        let spec = document.value.get("spec").cloned().unwrap_or_else(|| json!({}));
        let spec = parse::<ClusterSpec>("spec", &spec).map(|parsed| parsed.value).unwrap_or_default();
        ClusterView {
            name: document.name().to_owned(),
            server: spec.servers.first().cloned().unwrap_or_default(),
            project: spec.project,
            labels: texts(document.value, "labels"),
            annotations: texts(document.value, "annotations"),
        }
    });
    written.collect()
}

/// The root and every directory down to that of a file.
pub(crate) fn above(file: &str) -> impl Iterator<Item = &str> {
    let directory = parent(file);
    let ends = directory.match_indices('/').map(|(index, _)| index).chain([directory.len()]);
    let below = ends.filter_map(|end| directory.get(..end)).filter(|path| !path.is_empty());
    std::iter::once("").chain(below)
}

/// The directory that a source's path means, from the root of the tree.
fn locate(tree: &dyn Tree, file: &str, path: &str) -> Option<String> {
    let path = path.trim_start_matches("./").trim_matches('/');
    if path.is_empty() || path.split('/').any(|part| part == "..") {
        return None;
    }
    above(file).map(|root| join(root, path)).find(|path| matches!(tree.list(path), Ok(Some(_))))
}

/// The files that the git generators of a set read.
pub(crate) fn parameter_files(tree: &dyn Tree, set: Document<'_>) -> Vec<File> {
    let generators = json::at(set.value, &["spec", "generators"]).and_then(Value::as_array).into_iter().flatten();
    let items = generators.filter_map(|one| one.pointer("/git/files")?.as_array()).flatten();
    let items: Vec<GitItem> = items.filter_map(|item| serde_json::from_value(item.clone()).ok()).collect();
    if items.is_empty() {
        return Vec::new();
    }
    let all = above(&set.file.path).map(|root| {
        let files = Folder { tree, root }.files("", "", &items).unwrap_or_default();
        files.into_iter().map(|file| File::plain(join(root, &file.path), &file.content)).collect::<Vec<_>>()
    });
    all.into_iter().find(|files| !files.is_empty()).unwrap_or_default()
}

/// A directory of the tree as the repository that generators read.
struct Folder<'t> {
    tree: &'t dyn Tree,
    root: &'t str,
}

impl Folder<'_> {
    fn list(&self, directory: &str) -> Result<Vec<(String, bool)>, String> {
        let entries = self.tree.list(&join(self.root, directory)).map_err(|error| error.to_string())?;
        let entries = entries.unwrap_or_default().into_iter().filter(|entry| entry.name != ".git");
        Ok(entries.map(|entry| (entry.name, entry.kind == EntryKind::Directory)).collect())
    }
}

impl Sources for Folder<'_> {
    fn files(&self, repo_url: &str, revision: &str, items: &[GitItem]) -> Result<Vec<SourceFile>, SourceUnavailable> {
        let read = |path: &str| Ok(self.tree.read(&join(self.root, path)).ok().flatten());
        let files = Selection::files(items).read_files(|directory| self.list(directory), read);
        files.map_err(|message| unavailable(repo_url, revision, message))
    }

    fn directories(&self, repo_url: &str, revision: &str, items: &[GitItem]) -> Result<Vec<String>, SourceUnavailable> {
        let found = Selection::directories(items).find(|directory| self.list(directory));
        found.map_err(|message| unavailable(repo_url, revision, message))
    }
}

fn unavailable(repo_url: &str, revision: &str, message: String) -> SourceUnavailable {
    SourceUnavailable { repo_url: repo_url.to_owned(), revision: revision.to_owned(), message }
}
