//! ApplicationSets to Applications: generators give sets of parameters, each set of parameters renders the template once.
//!
//! Everything that has to be fetched is asked of [`Sources`], which answers from trees at a pinned commit, so equal inputs give
//! equal Applications on every node. An error of a generator or a template gives no Application at all: whoever calls changes and
//! deletes nothing then (a set that truly makes no Application is `Ok` and empty; the brake judges that). One that comes out wrong, or
//! has the name of another, is refused alone. Projects are not judged here: the planner of `windlass-hub-core` checks them.
//!
//! Every generator gives sets of parameters as maps, in the shape that the templating of the set wants: see `engine.rs`. All of them
//! are charged to the byte budget of the run: see `budget.rs`.

mod application;
mod budget;
mod clusters;
mod combine;
mod conditions;
mod decisions;
mod engine;
mod error;
mod git;
mod ignored;
mod list;
mod names;
pub mod provider;
mod run;
mod size;

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde_json::{Value, json};
use windlass_protocol::{
    ids::{Digest, NamespacedName},
    json::Json,
    resource::{ApplicationSetSpec, Generator, GitItem, Kind},
    time::Millis,
    yaml::{self, Dialect, DuplicateKeys},
};
use windlass_template::Limits;

use self::{
    application::Making,
    budget::{Budget, ParameterSets},
    engine::Engine,
};

pub use self::run::GeneratorCount;
pub use self::{
    clusters::ClusterView,
    conditions::{ApplicationSetCondition, conditions},
    error::{GenerateCause, GenerateError, Interruption, SizeLimit, SourceUnavailable},
    git::Selection,
    ignored::IgnoredFields,
    names::normalize,
    provider::ProviderError,
    run::GeneratorRun,
    size::Size,
};

/// What generators may ask the shell for; the shell answers from trees at a pinned commit.
///
/// The first two methods may answer with more than was asked for: the caller filters with [`Selection`].
pub trait Sources {
    /// The files that the items select, paths from the root of the repository.
    ///
    /// # Errors
    /// [`SourceUnavailable`] when the repository or the revision is not there (yet).
    fn files(&self, repo_url: &str, revision: &str, items: &[GitItem]) -> Result<Vec<SourceFile>, SourceUnavailable>;

    /// The directories that the items select, paths from the root of the repository.
    ///
    /// # Errors
    /// [`SourceUnavailable`] when the repository or the revision is not there (yet).
    fn directories(&self, repo_url: &str, revision: &str, items: &[GitItem]) -> Result<Vec<String>, SourceUnavailable>;

    /// The objects of a kind of the hub's own API, of one namespace if given; for cluster decision resources.
    fn objects(&self, kind: Kind, namespace: Option<&str>) -> Vec<Value> {
        let _ = (kind, namespace);
        Vec::new()
    }

    /// The objects of a kind that the hub does not have, by its `apiVersion` and plural; `None` where such kinds cannot be asked for.
    fn foreign_objects(&self, api_version: &str, plural: &str, namespace: &str) -> Option<Vec<Value>> {
        let _ = (api_version, plural, namespace);
        None
    }

    /// Wall time: what Go templates get from `now`. Without it they fail where they ask for it, or for something random.
    fn now(&self) -> Option<Millis> {
        None
    }

    /// Where passwords and keys of Go templates come from, with the name of the set and the parameters: the same ones in every
    /// run, and a secret as long as this is one.
    fn secret(&self) -> [u8; 32] {
        [0; 32]
    }

    /// What a network service answers to a generator.
    ///
    /// # Errors
    /// [`ProviderError`]: also where nothing can be asked, since an empty answer would take Applications away.
    fn provider(&self, request: &provider::Request) -> Result<provider::Answer, ProviderError> {
        let _ = request;
        Err(ProviderError::NoNetwork)
    }

    /// Asks whether the run may continue with this many bytes of memory. Called for every set of parameters and every Application.
    ///
    /// # Errors
    /// [`Interruption`] ends the run.
    fn reserve(&self, memory: usize) -> Result<(), Interruption> {
        let _ = memory;
        Ok(())
    }
}

/// A file of a tree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceFile {
    /// Path from the root of the repository, without a leading slash.
    pub path: String,
    pub content: Arc<[u8]>,
}

/// An Application as the set wants it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Generated {
    /// `metadata.name`, a valid name, distinct within the set.
    pub name: String,
    /// `metadata.namespace`: always the set's own.
    pub namespace: String,
    /// `metadata.labels`.
    pub labels: BTreeMap<String, String>,
    /// `metadata.annotations`.
    pub annotations: BTreeMap<String, String>,
    /// `metadata.finalizers`: the template's, or the cascading one unless resources are preserved.
    pub finalizers: Vec<String>,
    /// `spec`, readable as an `ApplicationSpec`.
    pub spec: Value,
    /// `spec.project`, or `default`.
    pub project: String,
    /// What was accepted, but its author should know: unknown fields, a missing project.
    pub warnings: Vec<String>,
    /// Of its generator and its parameters: as long as the set stays, equal ones give equal Applications.
    pub made_of: Digest,
}

impl Generated {
    /// Returns the JSON bytes of the spec, the labels and the annotations. The same can be measured on a stored Application.
    #[must_use]
    pub fn stored_bytes(&self) -> usize {
        self.content_size().json
    }

    fn content_size(&self) -> Size {
        Size::of(&self.spec) + Size::of_strings(&self.labels) + Size::of_strings(&self.annotations)
    }

    /// Returns the size of everything that a run keeps of this Application.
    fn size(&self) -> Size {
        let strings = [&self.name, &self.project].into_iter().chain(&self.finalizers).chain(&self.warnings);
        let fixed = Size { json: 0, memory: size_of::<Self>() };
        self.content_size() + strings.map(|text| Size::of_string(text)).sum() + fixed
    }

    /// The object, as `kubectl apply` takes it.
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

/// Bounds on one run of the generators.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GenerateLimits {
    /// Applications of one set. A whole hub is made for 100,000.
    pub applications: usize,
    /// Files or directories that one git generator may select.
    pub paths: usize,
    /// Bytes of one parameter file: parameters are small, a larger file was selected by mistake.
    pub file_bytes: usize,
    /// JSON bytes of all Applications of one set, and of all its parameters: `limits.applicationset_bytes` of the hub. The default
    /// fits 100,000 Applications of 2 KB.
    pub bytes: usize,
    /// Bounds on the rendering of each Application.
    pub template: Limits,
    /// Steps that all of a set's Go templates may take together, counted as in [`Limits::steps`]: a usual Application takes a
    /// hundred, one with a certificate of its own a hundred thousand.
    pub steps: usize,
}

impl Default for GenerateLimits {
    fn default() -> Self {
        let template = Limits::default();
        Self {
            applications: 100_000,
            paths: 100_000,
            file_bytes: 1 << 20,
            bytes: 192 << 20,
            template,
            steps: template.steps * 100,
        }
    }
}

impl GenerateLimits {
    /// Returns the memory that the parameters and Applications of one run may use. Parsed JSON is several times larger than its text.
    #[must_use]
    pub const fn memory(&self) -> usize {
        self.bytes.saturating_mul(4)
    }
}

/// How Argo CD reads parameters and patches: of several equal keys the last one counts. It takes the first document of a stream, as
/// [`yaml::first_value`] does.
const GO_YAML: yaml::Options =
    yaml::Options { dialect: Dialect::Sigs, duplicates: DuplicateKeys::LastWins, limits: YAML_LIMITS };

/// Limits on one parameter file, `elementsYaml` or `templatePatch`. Each has at most 1 MiB, but aliases can multiply it.
const YAML_LIMITS: yaml::Limits = yaml::Limits { nodes: 300_000, copied_bytes: 16 << 20, ..yaml::Limits::DEFAULT };

/// Warnings of one run: enough to see what is wrong.
const WARNINGS_MAX: usize = 20;

/// Everything the generators read.
struct Inputs<'a> {
    counts: RefCell<Counts>,
    warnings: RefCell<Vec<String>>,
    set: &'a NamespacedName,
    clusters: &'a [ClusterView],
    sources: &'a dyn Sources,
    engine: Engine,
    limits: &'a GenerateLimits,
    budget: &'a Budget<'a>,
}

/// How many sets of parameters each generator gave, and which one runs now.
#[derive(Debug, Default)]
struct Counts {
    place: String,
    given: BTreeMap<String, u64>,
}

impl Inputs<'_> {
    /// Runs something at a place inside of the current one.
    fn inside<T>(&self, place: &str, run: impl FnOnce() -> T) -> T {
        let outer = self.counts.borrow().place.clone();
        self.counts.borrow_mut().place = if outer.is_empty() { place.to_owned() } else { format!("{outer}.{place}") };
        let result = run();
        self.counts.borrow_mut().place = outer;
        result
    }

    /// Says something that is no error; not the same twice, and not without end.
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

/// Makes the Applications of a set, in the order of its generators.
///
/// # Errors
/// [`GenerateError`] with the generator and the cause of the first failure, that of a single Application included.
pub fn generate(
    name: &NamespacedName,
    spec: &ApplicationSetSpec,
    clusters: &[ClusterView],
    sources: &dyn Sources,
    limits: &GenerateLimits,
) -> Result<Vec<Generated>, GenerateError> {
    generate_again(name, spec, clusters, sources, limits, &BTreeMap::new()).complete()
}

/// Makes those Applications that can be, unless none can; what is `settled` (names of Applications by [`Generated::made_of`], all of this very spec) is
/// not made again.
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
        set: name,
        clusters,
        sources,
        engine: Engine::of(name, spec, sources, limits),
        limits,
    };
    let nothing = BTreeMap::new();
    let settled = if settled.is_empty() || run::tells_time(spec) { &nothing } else { settled };
    let mut made = Made::default();
    let mut result = generate_from(spec, &inputs, settled, &mut made);
    if result.is_ok() && made.names.is_empty() && !made.refused.is_empty() {
        // With no Application at all the template is at fault: nothing is deleted for it.
        result = Err(made.refused.swap_remove(0));
    }
    let given = inputs.counts.into_inner().given.into_iter();
    GeneratorRun {
        result: result.map(|()| made.applications),
        counts: given.map(|(generator, count)| GeneratorCount { generator, count }).collect(),
        unchanged: made.unchanged,
        refused: made.refused,
        warnings: inputs.warnings.into_inner(),
    }
}

/// What one run has made so far.
#[derive(Default)]
struct Made {
    names: BTreeSet<String>,
    applications: Vec<Generated>,
    unchanged: BTreeMap<Digest, String>,
    refused: Vec<GenerateError>,
}

fn generate_from(
    spec: &ApplicationSetSpec,
    inputs: &Inputs<'_>,
    settled: &BTreeMap<Digest, String>,
    made: &mut Made,
) -> Result<(), GenerateError> {
    let (engine, limits) = (&inputs.engine, inputs.limits);
    IgnoredFields::new(&spec.ignore_application_differences).map_err(GenerateError::of_set)?;
    let making = Making { set: inputs.set, spec, engine, limits };
    for (index, generator) in spec.generators.iter().enumerate() {
        let produced = inputs
            .inside(&format!("generators[{index}]"), || produce(generator, inputs, 0))
            .map_err(|(kind, cause)| GenerateError::new(index, kind, cause))?;
        for Produced { kind, template, sets } in produced {
            let error = |cause| GenerateError::new(index, kind, cause);
            let template = application::merge_templates(template, &spec.template);
            let template = engine.template(template).map_err(|wrong| error(wrong.into()))?;
            let place = format!("{index} {kind} ");
            for set in sets.into_sets() {
                let parameters = engine::digest(&set);
                let made_of = Digest::of(&[place.as_bytes(), &parameters.0].concat());
                if made.names.len() + made.refused.len() == limits.applications {
                    let limit = limits.applications;
                    return Err(error(GenerateCause::Limit { name: "Applications", limit }));
                }
                let (name, new) = match settled.get(&made_of) {
                    Some(name) => (name.clone(), None),
                    None => match making.application(&template, &set, parameters).map_err(error) {
                        Ok(new) => {
                            inputs.budget.charge_application(new.size()).map_err(error)?;
                            (new.name.clone(), Some(Generated { made_of, ..new }))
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
                if !made.names.insert(name.clone()) {
                    let set = inputs.set.name.clone();
                    made.refused.push(error(GenerateCause::DuplicateName { set, application: name }));
                    continue;
                }
                match new {
                    Some(new) => made.applications.push(new),
                    None => drop(made.unchanged.insert(made_of, name)),
                }
            }
        }
    }
    Ok(())
}

/// The shortest `requeueAfterSeconds` of the git generators of a set, nested ones included; `None` when none names any.
#[must_use]
pub fn polling_seconds(spec: &ApplicationSetSpec) -> Option<u64> {
    fn shortest(generator: &Value) -> Option<u64> {
        let own = generator.pointer("/git/requeueAfterSeconds").and_then(Value::as_u64);
        let nested = ["/matrix/generators", "/merge/generators"].into_iter().filter_map(|path| generator.pointer(path));
        let nested = nested.filter_map(Value::as_array).flatten().filter_map(shortest);
        nested.chain(own).filter(|seconds| *seconds > 0).min()
    }
    spec.generators.iter().filter_map(|generator| shortest(&serde_json::to_value(generator).ok()?)).min()
}

/// What one kind of one entry of `spec.generators` gives.
struct Produced<'a, 'b> {
    kind: &'static str,
    template: Option<&'a Value>,
    sets: ParameterSets<'b>,
}

/// Generators that combine others may be nested once, as in Argo CD.
const COMBINED_DEPTH_MAX: usize = 1;

/// Runs one entry. Like Argo CD, an entry with several kinds runs them all, in the order of the type's fields.
fn produce<'a, 'b>(
    generator: &'a Generator,
    inputs: &Inputs<'b>,
    depth: usize,
) -> Result<Vec<Produced<'a, 'b>>, (&'static str, GenerateCause)> {
    let mut produced = Vec::new();
    let mut add = |kind, template: &'a Option<Json>, sets: Result<ParameterSets<'b>, GenerateCause>| {
        let selected = sets.and_then(|sets| inputs.engine.select(generator.selector.as_ref(), sets, inputs.budget));
        let sets = selected.map_err(|cause| (kind, cause))?;
        inputs.count(kind, sets.len());
        produced.push(Produced { kind, template: template.as_ref().map(|template| &template.0), sets });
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
    // A kind that this version does not know must not look like a generator that became empty.
    if produced.is_empty() { Err(("unknown", GenerateCause::NoKind)) } else { Ok(produced) }
}
