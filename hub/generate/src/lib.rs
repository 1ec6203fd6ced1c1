//! Generates Applications from an ApplicationSet. Each generator produces parameter sets, and each set renders the
//! template once.
//!
//! If a generator fails, the run produces no Applications, and the caller must not change or delete any. An
//! ApplicationSet that really generates nothing returns `Ok` with an empty list, which the planner's deletion safeguard
//! checks. An invalid or duplicate Application is rejected without affecting the others, and so is one whose template
//! fails although its name can be rendered.
//!
//! `engine.rs` stores parameters in the form that the template syntax needs, and `budget.rs` limits their memory.
//!
//! This crate never uses the network, the disk or a clock. It gets all external data from [`Sources`], so equal inputs
//! produce equal Applications on every hub. It also never checks Applications against their project; the planner does
//! that.

mod application;
mod budget;
mod clusters;
mod combine;
mod conditions;
mod decisions;
mod engine;
mod error;
mod fingerprints;
mod git;
mod ignored;
mod list;
mod names;
mod oci;
pub mod provider;
mod run;
mod size;

use std::{
    cell::{Cell, LazyCell, RefCell},
    collections::BTreeMap,
    sync::Arc,
};

use serde_json::{Value, json};
use windlass_formats::{
    json::Json,
    time::Millis,
    yaml::{self, Dialect, DuplicateKeys},
};
use windlass_model::{
    ids::{Digest, NamespacedName},
    resource::{ApplicationSetSpec, Generator, GitItem, Kind},
};
use windlass_template::Limits;

pub use self::run::GeneratorCount;
use self::{
    application::ApplicationRenderer,
    budget::{Budget, ParameterSet, ParameterSets},
    engine::Engine,
};
pub use self::{
    clusters::ClusterView,
    conditions::{ApplicationSetCondition, conditions},
    error::{GenerateCause, GenerateError, Interruption, SizeLimit, SourceUnavailable},
    fingerprints::Fingerprint,
    git::Selection,
    ignored::IgnoredFields,
    names::normalize,
    provider::ProviderError,
    run::GeneratorRun,
    size::Size,
};

/// The external data that generators need, supplied by the caller. Git data comes from trees at a pinned commit.
///
/// `files` and `directories` may return extra paths, because the generator filters them again. [`Selection`] can narrow
/// them in advance.
pub trait Sources {
    /// Returns the namespace in which generators look up the hub's objects.
    fn control_namespace(&self) -> &str {
        windlass_model::resource::CONTROL_NAMESPACE
    }

    /// Returns the files that match `items`, with paths relative to the repository root.
    ///
    /// # Errors
    /// Fails if the repository or revision cannot be read or has not been fetched yet.
    fn files(&self, repo_url: &str, revision: &str, items: &[GitItem]) -> Result<Vec<SourceFile>, SourceUnavailable>;

    /// Returns the directories that match `items`, relative to the repository root.
    ///
    /// # Errors
    /// Fails if the repository or revision cannot be read or has not been fetched yet.
    fn directories(&self, repo_url: &str, revision: &str, items: &[GitItem]) -> Result<Vec<String>, SourceUnavailable>;

    /// Returns the objects of `kind` in the hub's own API, optionally from one namespace. The cluster decision resource
    /// generator uses it.
    fn objects(&self, kind: Kind, namespace: Option<&str>) -> Vec<Value> {
        let _ = (kind, namespace);
        Vec::new()
    }

    /// Returns the objects of a kind that the hub's API does not serve, or `None` if the caller cannot provide that
    /// kind.
    fn foreign_objects(&self, api_version: &str, plural: &str, namespace: &str) -> Option<Vec<Value>> {
        let _ = (api_version, plural, namespace);
        None
    }

    /// Returns the time for the `now` template function. If it is `None`, time and random functions fail.
    fn now(&self) -> Option<Millis> {
        None
    }

    /// Returns the secret seed for template functions that generate passwords and keys.
    ///
    /// It is combined with the ApplicationSet's name and the parameters, so results are stable across runs and cannot
    /// be predicted without it.
    fn secret(&self) -> [u8; 32] {
        [0; 32]
    }

    /// Returns the latest result of an SCM provider, pull request or plugin request.
    ///
    /// # Errors
    /// Fails if no result is available. Never return an empty result instead, because that would delete Applications.
    fn provider(&self, request: &provider::Request) -> Result<provider::ProviderResponse, ProviderError> {
        let _ = request;
        Err(ProviderError::NoNetwork)
    }

    /// Checks whether the run may continue while using `memory` bytes. It is called for every parameter set and
    /// Application.
    ///
    /// # Errors
    /// An [`Interruption`] stops the run.
    fn reserve(&self, memory: usize) -> Result<(), Interruption> {
        let _ = memory;
        Ok(())
    }
}

/// A file that was read from a Git repository.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceFile {
    /// The path relative to the repository root, without a leading slash.
    pub path: String,
    pub content: Arc<[u8]>,
}

/// An Application that an ApplicationSet generated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GeneratedApplication {
    /// The value of `metadata.name`, which is valid and unique within the ApplicationSet.
    pub name: String,
    /// The value of `metadata.namespace`, which is always the ApplicationSet's namespace.
    pub namespace: String,
    pub labels: BTreeMap<String, String>,
    pub annotations: BTreeMap<String, String>,
    /// The template's finalizers. If it has none, the resources finalizer is added unless `preserveResourcesOnDeletion`
    /// is set.
    pub finalizers: Vec<String>,
    /// The Application's `spec`, which is known to parse as an `ApplicationSpec`.
    pub spec: Value,
    /// The value of `spec.project`, or `default` if it is unset.
    pub project: String,
    /// Non-fatal problems to show to the author, such as unknown fields or a missing project.
    pub warnings: Vec<String>,
    /// A digest of the generator's position and the parameters. While the ApplicationSet is unchanged, equal digests
    /// mean equal Applications.
    pub made_of: Digest,
    /// The name of the cluster that a cluster generator produced the parameters for, unless that is the destination.
    pub source_cluster: Option<String>,
}

impl GeneratedApplication {
    /// Returns the JSON size of the spec, labels and annotations. A stored Application can be measured in the same way.
    #[must_use]
    pub fn stored_bytes(&self) -> usize {
        self.content_size().json
    }

    fn content_size(&self) -> Size {
        Size::of(&self.spec) + Size::of_strings(&self.labels) + Size::of_strings(&self.annotations)
    }

    /// Returns the size of all fields, for the run's memory budget.
    fn size(&self) -> Size {
        let strings = [&self.name, &self.project].into_iter().chain(&self.finalizers).chain(&self.warnings);
        let fixed = Size { json: 0, memory: size_of::<Self>() };
        self.content_size() + strings.map(|text| Size::of_string(text)).sum() + fixed
    }

    /// Returns the Application as a complete Kubernetes manifest.
    #[must_use]
    pub fn to_application(&self) -> Value {
        json!({
            "apiVersion": "argoproj.io/v1alpha1",
            "kind": "Application",
            "metadata": {
                "name": self.name, "namespace": self.namespace, "labels": self.labels,
                "annotations": self.annotations, "finalizers": self.finalizers,
            },
            "spec": self.spec,
        })
    }
}

/// The resource limits of one generator run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GenerateLimits {
    /// The maximum number of Applications per ApplicationSet. The default of 100,000 is also the design limit of a
    /// whole hub.
    pub applications: usize,
    /// The maximum number of files or directories that one Git generator may select.
    pub paths: usize,
    /// The maximum size of one parameter file. A larger file was probably selected by mistake.
    pub file_bytes: usize,
    /// The maximum JSON size of an ApplicationSet's Applications, and separately of its parameters. The hub sets it
    /// from `limits.applicationset_bytes`. The default fits 100,000 Applications of 2 KB.
    pub bytes: usize,
    /// The limits for rendering each Application's template.
    pub template: Limits,
    /// The maximum total of Go template steps ([`Limits::steps`]) for one ApplicationSet. A typical Application takes
    /// about 100, and one that generates a certificate about 100,000.
    pub steps: usize,
}

/// The template steps of a whole ApplicationSet, as a multiple of the limit for one template.
const TEMPLATE_STEPS_FACTOR: usize = 100;
/// The memory of one run, as a multiple of [`GenerateLimits::bytes`]. Parsed JSON is several times larger than its text.
const MEMORY_FACTOR: usize = 4;

impl Default for GenerateLimits {
    fn default() -> Self {
        let template = Limits::default();
        Self {
            applications: 100_000,
            paths: 100_000,
            file_bytes: 1 << 20,
            bytes: 192 << 20,
            template,
            steps: template.steps * TEMPLATE_STEPS_FACTOR,
        }
    }
}

impl GenerateLimits {
    /// Returns the memory that the parameters and Applications of one run may use.
    #[must_use]
    pub const fn memory(&self) -> usize {
        self.bytes.saturating_mul(MEMORY_FACTOR)
    }
}

/// YAML options that match how Argo CD reads parameter files and patches: the last duplicate key wins. Use them with
/// [`yaml::first_value`], because Argo CD reads only the first document.
const GO_YAML: yaml::Options =
    yaml::Options { dialect: Dialect::Sigs, duplicates: DuplicateKeys::LastWins, limits: YAML_LIMITS };

/// The parser limits for a parameter file, `elementsYaml` or `templatePatch`. Each has at most 1 MiB, but YAML aliases
/// can expand it.
const YAML_LIMITS: yaml::Limits = yaml::Limits { nodes: 300_000, copied_bytes: 16 << 20, ..yaml::Limits::DEFAULT };

/// The maximum number of warnings that one run collects.
const WARNINGS_MAX: usize = 20;

/// The inputs and shared state that all generators of one run use.
struct Inputs<'a> {
    counts: RefCell<Counts>,
    warnings: RefCell<Vec<String>>,
    /// The fingerprint of the unrendered lists in the templated matrix child that is running, if one is.
    templated_lists: Cell<Option<Fingerprint>>,
    set: &'a NamespacedName,
    clusters: &'a [ClusterView],
    sources: &'a dyn Sources,
    engine: Engine,
    limits: &'a GenerateLimits,
    budget: &'a Budget<'a>,
}

/// The number of parameter sets that each generator has produced, and the path of the generator that is running.
#[derive(Debug, Default)]
struct Counts {
    place: String,
    given: BTreeMap<String, u64>,
}

impl Inputs<'_> {
    /// Calls `run` with `place` appended to the current generator path.
    fn inside<T>(&self, place: &str, run: impl FnOnce() -> T) -> T {
        let outer = self.counts.borrow().place.clone();
        self.counts.borrow_mut().place = if outer.is_empty() { place.to_owned() } else { format!("{outer}.{place}") };
        let result = run();
        self.counts.borrow_mut().place = outer;
        result
    }

    /// Records a warning, unless it is a duplicate or `WARNINGS_MAX` is reached.
    fn warn(&self, warning: String) {
        let mut warnings = self.warnings.borrow_mut();
        if warnings.len() < WARNINGS_MAX && !warnings.contains(&warning) {
            warnings.push(warning);
        }
    }

    fn count(&self, kind: &str, sets: usize) {
        let mut counts = self.counts.borrow_mut();
        let place = format!("{}.{kind}", counts.place);
        let given = counts.given.entry(place).or_default();
        *given = given.saturating_add(u64::try_from(sets).unwrap_or(u64::MAX));
    }
}

/// Generates all Applications of an ApplicationSet, in the order of its generators.
///
/// # Errors
/// Returns the first failure, even if it affects only one Application.
pub fn generate(
    name: &NamespacedName,
    spec: &ApplicationSetSpec,
    clusters: &[ClusterView],
    sources: &dyn Sources,
    limits: &GenerateLimits,
) -> Result<Vec<GeneratedApplication>, GenerateError> {
    generate_again(name, spec, clusters, sources, limits, &BTreeMap::new()).complete()
}

/// Generates the Applications of an ApplicationSet, skipping unchanged ones and reporting invalid ones separately.
///
/// `settled` maps [`GeneratedApplication::made_of`] to the names of Applications that were already generated from this exact spec.
/// Those are not rendered again. The run fails if all Applications are invalid.
pub fn generate_again(
    name: &NamespacedName,
    spec: &ApplicationSetSpec,
    clusters: &[ClusterView],
    sources: &dyn Sources,
    limits: &GenerateLimits,
    settled: &BTreeMap<Digest, String>,
) -> GeneratorRun {
    let budget = Budget::new(limits, sources);
    let inputs = Inputs {
        budget: &budget,
        counts: RefCell::default(),
        warnings: RefCell::default(),
        templated_lists: Cell::new(None),
        set: name,
        clusters,
        sources,
        engine: Engine::of(name, spec, sources, limits),
        limits,
    };
    let nothing = BTreeMap::new();
    let settled = if settled.is_empty() || run::depends_on_time(spec) { &nothing } else { settled };
    let mut made = RunOutput::default();
    let mut result = generate_from(spec, &inputs, settled, &mut made);
    if result.is_ok() && made.inputs.is_empty() && !made.refused.is_empty() {
        // If every Application is invalid, the template is broken. Fail the run, so that nothing is deleted.
        result = Err(made.refused.swap_remove(0).for_whole_set());
    }
    let given = inputs.counts.into_inner().given.into_iter();
    GeneratorRun {
        result: result.map(|()| made.applications),
        counts: given.map(|(generator, count)| GeneratorCount { generator, count }).collect(),
        unchanged: made.unchanged,
        inputs: made.inputs,
        refused: made.refused,
        warnings: inputs.warnings.into_inner(),
    }
}

/// The Applications and per-Application errors that a run has collected so far.
#[derive(Default)]
struct RunOutput {
    inputs: BTreeMap<String, Vec<Fingerprint>>,
    applications: Vec<GeneratedApplication>,
    unchanged: BTreeMap<Digest, String>,
    refused: Vec<GenerateError>,
}

fn generate_from(
    spec: &ApplicationSetSpec,
    inputs: &Inputs<'_>,
    settled: &BTreeMap<Digest, String>,
    made: &mut RunOutput,
) -> Result<(), GenerateError> {
    let (engine, limits) = (&inputs.engine, inputs.limits);
    IgnoredFields::new(&spec.ignore_application_differences).map_err(GenerateError::of_set)?;
    let making = ApplicationRenderer { set: inputs.set, spec, engine, limits };
    let shared = Fingerprint::of_template(spec);
    let cluster_names = LazyCell::new(|| clusters::names_by_server(inputs.clusters));
    for (index, generator) in spec.generators.iter().enumerate() {
        let settings = Fingerprint::of_settings(generator);
        let produced = inputs
            .inside(&format!("generators[{index}]"), || produce(generator, inputs, 0))
            .map_err(|(kind, cause)| GenerateError::new(index, kind, cause))?;
        for GeneratorOutput { kind, template, sets } in produced {
            let error = |cause| GenerateError::new(index, kind, cause);
            let template = application::merge_templates(template, &spec.template);
            let name_template = windlass_formats::json::text(&template, &["metadata", "name"]).to_owned();
            let template = engine.template(template).map_err(|wrong| error(wrong.into()))?;
            let place = format!("{index} {kind} ");
            for ParameterSet { parameters: set, mut elements } in sets.into_sets() {
                let parameters = engine::digest(&set);
                let made_of = Digest::of(&[place.as_bytes(), &parameters.0].concat());
                if made.inputs.len() + made.refused.len() == limits.applications {
                    let limit = limits.applications;
                    return Err(error(GenerateCause::Limit { name: "Applications", limit }));
                }
                let (name, new) = match settled.get(&made_of) {
                    Some(name) => (name.clone(), None),
                    None => match making
                        .application(&template, &set, parameters)
                        .map_err(|cause| error(making.confine(cause, &name_template, &set)))
                    {
                        Ok(new) => {
                            inputs.budget.charge_application(new.size()).map_err(error)?;
                            let server = clusters::other_server(&set, &new.spec);
                            let source_cluster = server.and_then(|it| cluster_names.get(it)).map(|it| (*it).to_owned());
                            (new.name.clone(), Some(GeneratedApplication { made_of, source_cluster, ..new }))
                        }
                        Err(refused) if refused.application().is_some() => {
                            let size = Size::of_bytes(size::displayed_bytes(&refused));
                            inputs.budget.charge_application(size).map_err(error)?;
                            made.refused.push(refused);
                            continue;
                        }
                        Err(error) => return Err(error),
                    },
                };
                if made.inputs.contains_key(&name) {
                    let set = inputs.set.name.clone();
                    made.refused.push(error(GenerateCause::DuplicateName { set, application: name }));
                    continue;
                }
                elements.extend(settings.into_iter().chain([shared]));
                made.inputs.insert(name.clone(), elements);
                match new {
                    Some(new) => made.applications.push(new),
                    None => drop(made.unchanged.insert(made_of, name)),
                }
            }
        }
    }
    Ok(())
}

/// Returns the smallest positive `requeueAfterSeconds` of an ApplicationSet's Git and OCI generators, including nested ones.
#[must_use]
pub fn polling_seconds(spec: &ApplicationSetSpec) -> Option<u64> {
    fn shortest(generator: &Value) -> Option<u64> {
        let own = ["git", "oci"].map(|kind| generator.get(kind)?.get("requeueAfterSeconds")?.as_u64());
        let nested = ["/matrix/generators", "/merge/generators"].into_iter().filter_map(|path| generator.pointer(path));
        let nested = nested.filter_map(Value::as_array).flatten().filter_map(shortest);
        nested.chain(own.into_iter().flatten()).filter(|seconds| *seconds > 0).min()
    }
    spec.generators.iter().filter_map(|generator| shortest(&serde_json::to_value(generator).ok()?)).min()
}

/// The output of one generator: its type, its template override and its parameter sets.
struct GeneratorOutput<'a, 'b> {
    kind: &'static str,
    template: Option<&'a Value>,
    sets: ParameterSets<'b>,
}

/// The maximum nesting depth of matrix and merge generators, as in Argo CD.
const COMBINED_DEPTH_MAX: usize = 1;

/// Runs one entry of a `generators` list. As in Argo CD, an entry with several generator types runs all of them in a
/// fixed order.
fn produce<'a, 'b>(
    generator: &'a Generator,
    inputs: &Inputs<'b>,
    depth: usize,
) -> Result<Vec<GeneratorOutput<'a, 'b>>, (&'static str, GenerateCause)> {
    let mut produced = Vec::new();
    let mut add = |kind, template: &'a Option<Json>, sets: Result<ParameterSets<'b>, GenerateCause>| {
        let selected = sets.and_then(|sets| inputs.engine.select(generator.selector.as_ref(), sets, inputs.budget));
        let sets = selected.map_err(|cause| (kind, cause))?;
        inputs.count(kind, sets.len());
        produced.push(GeneratorOutput { kind, template: template.as_ref().map(|template| &template.0), sets });
        Ok(())
    };
    if let Some(one) = &generator.list {
        add("list", &one.template, list::sets(one, inputs))?;
    }
    if let Some(one) = &generator.clusters {
        add("clusters", &one.template, clusters::sets(one, inputs))?;
    }
    if let Some(one) = &generator.git {
        add("git", &one.template, git::sets(one, inputs))?;
    }
    if let Some(one) = &generator.scm_provider {
        let request = provider::Request::repositories(&inputs.set.namespace, one);
        add("scmProvider", &one.template, provider::sets(&request, &one.values, inputs))?;
    }
    if let Some(one) = &generator.cluster_decision_resource {
        add("clusterDecisionResource", &one.template, decisions::sets(one, inputs))?;
    }
    if let Some(one) = &generator.pull_request {
        let request = provider::Request::pull_requests(&inputs.set.namespace, one);
        add("pullRequest", &one.template, provider::sets(&request, &one.values, inputs))?;
    }
    let nested = |kind| if depth > COMBINED_DEPTH_MAX { Err((kind, GenerateCause::TooDeep)) } else { Ok(()) };
    if let Some(one) = &generator.matrix {
        nested("matrix")?;
        add("matrix", &one.template, combine::matrix(one, inputs, depth))?;
    }
    if let Some(one) = &generator.merge {
        nested("merge")?;
        add("merge", &one.template, combine::merge(one, inputs, depth))?;
    }
    if let Some(one) = &generator.plugin {
        let request = provider::Request::plugin(&inputs.set.namespace, &inputs.set.name, one);
        add("plugin", &one.template, provider::sets(&request, &one.values, inputs))?;
    }
    if let Some(one) = &generator.oci {
        add("oci", &one.template, oci::sets(one, inputs))?;
    }
    // An unknown generator type must be an error, because an empty result would delete Applications.
    if produced.is_empty() { Err(("unknown", GenerateCause::NoKind)) } else { Ok(produced) }
}
