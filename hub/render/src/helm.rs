//! Renders Helm charts with the same output as `helm template` in Helm 4.3.
//!
//! The steps follow Helm's, because charts depend on each of them:
//!
//! 1. Load the [`chart`] and its subcharts, and merge the user's values ([`set`]).
//! 2. Enable or disable [`dependencies`].
//! 3. Pass [`values`] down to subcharts and validate them against the [`schema`].
//! 4. Execute the templates, deepest path first ([`engine`]).
//! 5. Split the output into documents and sort them ([`manifest`]).
//!
//! No step contacts a cluster or any other host.

mod archive;
mod capabilities;
mod chart;
mod dependencies;
mod details;
mod engine;
mod files;
mod ignore;
mod manifest;
mod metadata;
mod schema;
mod set;
pub(crate) mod source;
mod stable_random;
mod values;
mod warnings;

use std::{
    cell::Cell,
    fmt,
    rc::Rc,
    sync::{Arc, atomic::AtomicBool},
};

use windlass_formats::{
    glob::{self, Dialect},
    semver::Constraint,
};
use windlass_template::{
    go::{Draws, Map, Session, Templates, TimeAndSeed, Value},
    sprig,
};

pub use self::{
    archive::{ArchiveError, ArchiveLimits, unpack_chart, unpack_files},
    details::{ChartDetails, chart_details},
    manifest::ChartDocument,
    source::origins::{EffectiveValue, OriginKind, ValueOrigin, effective_values},
    warnings::HelmWarnings,
};
use self::{
    capabilities::{Capabilities, KUBERNETES_VERSION, KubeVersion},
    chart::Chart,
    metadata::record,
    set::ValueSyntax,
    values::Null,
};
use crate::{
    environment::ApiQueries,
    error::{Problem, ProblemKind, RenderError},
    limits::Limits,
    reader::Reader,
    secrets::Input,
    tree::Tree,
};

/// An ordered list of files, as (name, content) pairs.
pub(crate) type NamedFiles = Vec<(String, Arc<[u8]>)>;

/// The maximum length of a Helm release name, in bytes.
const RELEASE_BYTES_MAX: usize = 53;

/// The location of a chart to render.
#[derive(Clone, Copy)]
pub enum ChartLocation<'c> {
    /// A directory in a file tree.
    Directory(&'c dyn Tree, &'c str),
    /// The bytes of a `.tgz` chart archive.
    Archive(&'c [u8]),
}

impl fmt::Debug for ChartLocation<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directory(_, path) => f.debug_tuple("Directory").field(path).finish(),
            Self::Archive(bytes) => f.debug_tuple("Archive").field(&bytes.len()).finish(),
        }
    }
}

/// The source of random values and of the current time for chart templates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Randomness {
    /// Templates that use random values or the current time fail.
    #[default]
    None,
    /// Random values are generated in call order from the seed, so they change between renderings as in Helm.
    Fresh(TimeAndSeed),
    /// Random values are derived from the seed and the field that they end up in, so they stay stable. See [`stable_random`].
    Kept(TimeAndSeed),
}

impl Randomness {
    pub(crate) const fn circumstances(self) -> Option<TimeAndSeed> {
        match self {
            Self::None => None,
            Self::Fresh(circumstances) | Self::Kept(circumstances) => Some(circumstances),
        }
    }
}

/// The options of `helm template`, other than the chart and its values.
#[derive(Clone, Debug, Default)]
pub struct HelmOptions {
    /// The Helm release name.
    pub release: String,
    pub namespace: String,
    /// The Kubernetes version, such as `1.34`. If empty, Helm's default is used.
    pub kube_version: String,
    /// Additional API versions for `.Capabilities`, such as `monitoring.coreos.com/v1`, optionally followed by `/KIND`.
    pub api_versions: Vec<String>,
    /// Whether to include the files in `crds/` in the output.
    pub include_crds: bool,
    /// Whether to omit all hooks.
    pub skip_hooks: bool,
    /// Whether to omit test hooks.
    pub skip_tests: bool,
    pub skip_schema_validation: bool,
    /// Whether `fail` and `required` accept everything. Helm has no such option.
    pub skip_failures: bool,
    /// The value of `.Release.IsUpgrade` in templates.
    pub is_upgrade: bool,
    pub chance: Randomness,
    /// The collector for Helm's warnings, or `None` to skip computing them.
    pub warnings: Option<HelmWarnings>,
    /// A cancellation flag that the caller sets to abort the rendering.
    pub given_up: Option<Arc<AtomicBool>>,
}

/// The user's overrides of a chart's default values. Later fields take precedence over earlier ones.
#[derive(Clone, Debug, Default)]
pub struct HelmValues {
    /// The `--values` files, as (name, content) pairs.
    pub files: NamedFiles,
    /// The `--set-json` arguments.
    pub json: Vec<String>,
    /// The `--set` arguments.
    pub typed: Vec<String>,
    /// The `--set-string` arguments.
    pub texts: Vec<String>,
    /// The `--set-file` arguments.
    pub contents: Vec<String>,
    /// The `--set-literal` arguments.
    pub literals: Vec<String>,
}

/// A callback that reads a file named by `--set-file`.
pub type ReadFile<'r> = dyn Fn(&str) -> Result<Vec<u8>, String> + 'r;

/// Renders a chart and returns its documents in the order in which Helm prints them.
///
/// # Errors
/// Fails with Helm's message wherever Helm fails, or if one of the [`Limits`] is exceeded.
pub fn helm_template(
    chart: ChartLocation<'_>,
    values: &HelmValues,
    read: &ReadFile<'_>,
    options: &HelmOptions,
    limits: &Limits,
) -> Result<Vec<ChartDocument>, RenderError> {
    let given = merge_user_values(values, read).map_err(failed)?;
    let chart = match chart {
        ChartLocation::Directory(tree, root) => Chart::in_directory(&mut Reader::new(tree, limits), root)?,
        ChartLocation::Archive(archive) => Chart::packed(archive).map_err(failed)?,
    };
    Ok(template(chart, &given, options, limits)?.documents)
}

/// Returns the output of `helm template` for the chart in `root` with the given values files.
pub(crate) fn inflate(
    reader: &mut Reader<'_>,
    root: &str,
    files: NamedFiles,
    options: &HelmOptions,
) -> Result<Vec<u8>, Problem> {
    for (name, content) in &files {
        reader.encrypted.record_helm_values(&Input::File(name.clone()), content);
    }
    let given = merge_user_values(&HelmValues { files, ..HelmValues::default() }, &|name| {
        Err(format!("file not found: {name}"))
    });
    let (given, chart) = (given.map_err(failed)?, Chart::in_directory(reader, root)?);
    documents_within(reader, chart, &given, options).map(|documents| helm_text(&documents))
}

/// Renders a chart as part of a larger rendering, charging its steps and output size to the limits of `reader`.
fn documents_within(
    reader: &mut Reader<'_>,
    chart: Chart,
    given: &Map,
    options: &HelmOptions,
) -> Result<Vec<ChartDocument>, Problem> {
    reader.has_charts = true;
    let RenderedChart { documents, steps, has_used_chance, api_queries } =
        template(chart, given, options, reader.limits)?;
    reader.has_used_chance |= has_used_chance;
    reader.api_queries.merge(&api_queries);
    reader.charge_steps(steps)?;
    reader.charge_bytes(documents.iter().map(|document| document.text.len()).sum())?;
    Ok(documents)
}

/// The header that Helm prints before each document, followed by the template's path.
const START: &[u8] = b"---\n# Source: ";

/// Formats `documents` exactly as `helm template` prints them.
#[must_use]
pub fn helm_text(documents: &[ChartDocument]) -> Vec<u8> {
    let length = |document: &ChartDocument| document.source.len() + document.text.len() + START.len() + 2;
    let mut text = Vec::with_capacity(documents.iter().map(length).sum::<usize>() + 1);
    let print = |text: &mut Vec<u8>, hooks: bool| {
        for document in documents.iter().filter(|document| document.is_hook() == hooks) {
            for part in [START, document.source.as_bytes(), b"\n", &document.text, b"\n"] {
                text.extend_from_slice(part);
            }
        }
    };
    print(&mut text, false);
    // Helm trims whitespace around the manifests but not around hooks. The output starts with `---`, so only trim the
    // end.
    text.truncate(text.trim_ascii_end().len());
    text.push(b'\n');
    print(&mut text, true);
    text
}

/// Filters the output of [`helm_text`] as `helm template --show-only` does for a pattern such as `templates/*.yaml`.
/// The result is empty if no template matches.
#[must_use]
pub fn helm_show_only(text: &[u8], pattern: &str) -> Vec<u8> {
    let is_meant = |document: &&[u8]| {
        let first = document.split(|byte| *byte == b'\n').next().unwrap_or_default();
        let source = first.strip_prefix(b"# Source: ").and_then(|source| str::from_utf8(source).ok());
        let path = source.and_then(|source| source.split_once('/'));
        path.is_some_and(|(_, path)| glob::matches(pattern, path, Dialect::GoPath))
    };
    let meant: Vec<&[u8]> = manifest::split(text).into_iter().filter(is_meant).collect();
    meant.iter().flat_map(|document| [b"---\n".as_slice(), document, b"\n"].concat()).collect()
}

/// Renders a `--name-template`, such as `shop-{{ randAlpha 4 | lower }}`, to a Helm release name.
///
/// # Errors
/// The template fails to parse or execute.
pub fn helm_release_name(template: &str, circumstances: TimeAndSeed) -> Result<String, RenderError> {
    Ok(release_name(template, Some(circumstances))?)
}

pub(crate) fn release_name(template: &str, circumstances: Option<TimeAndSeed>) -> Result<String, Problem> {
    let wrong = |error: windlass_template::go::Error| failed(error.to_string());
    let mut templates = Templates::new(sprig::functions());
    templates.parse("name-template", template).map_err(wrong)?;
    let session = Session::new(&windlass_template::Limits::default(), circumstances);
    let name = templates.execute("name-template", &Value::Nil, &session).map_err(wrong)?;
    Ok(name.to_str().into_owned())
}

fn failed(message: impl Into<String>) -> Problem {
    Problem::new(ProblemKind::Field, message)
}

/// Merges all values files and `--set` arguments into one map, in Helm's order of precedence.
fn merge_user_values(given: &HelmValues, read: &ReadFile<'_>) -> Result<Map, String> {
    let mut all = values::empty();
    for (name, content) in &given.files {
        let file = values::read_file(content).map_err(|error| format!("failed to parse {name}: {error}"))?;
        all = values::merged(&all, &file);
    }
    for argument in &given.json {
        if argument.trim_start().starts_with('{') {
            let object = set::json_object(argument);
            let object = object.ok_or_else(|| format!("failed parsing --set-json data JSON: {argument}"))?;
            all = values::merged(&all, &object);
        } else {
            let set = set::set(argument, &ValueSyntax::Json, &all);
            set.map_err(|_| format!("failed parsing --set-json data {argument}"))?;
        }
    }
    for (option, arguments, reading) in [
        ("--set", &given.typed, ValueSyntax::Typed),
        ("--set-string", &given.texts, ValueSyntax::Text),
        ("--set-file", &given.contents, ValueSyntax::File(read)),
        ("--set-literal", &given.literals, ValueSyntax::Literal),
    ] {
        for argument in arguments {
            set::set(argument, &reading, &all).map_err(|error| format!("failed parsing {option} data: {error}"))?;
        }
    }
    Ok(all)
}

/// The rendered documents of a chart and the template steps used by all rendering passes.
struct RenderedChart {
    documents: Vec<ChartDocument>,
    steps: usize,
    /// Whether any pass has used the current time or a random value.
    has_used_chance: bool,
    /// The APIs that any pass has queried.
    api_queries: ApiQueries,
}

fn template(mut chart: Chart, given: &Map, options: &HelmOptions, limits: &Limits) -> Result<RenderedChart, Problem> {
    let version = match options.kube_version.as_str() {
        "" => KUBERNETES_VERSION,
        named => named,
    };
    let version =
        KubeVersion::parse(version).map_err(|error| failed(format!("invalid kube version '{version}': {error}")))?;
    match &*chart.metadata.api_version {
        "v1" | "v2" => {}
        "v3" => return Err(failed("invalid chart apiVersion")),
        _ => return Err(failed("unsupported chart version")),
    }
    if chart.metadata.is_library() {
        return Err(failed(format!("{} charts are not installable", chart.metadata.kind)));
    }
    check_dependencies(&chart)?;
    check_release(&options.release)?;
    let warnings = options.warnings.as_ref();
    dependencies::process(&mut chart, given, warnings)
        .map_err(|error| failed(format!("chart dependencies processing failed: {error}")))?;
    if let Some(warnings) = warnings {
        warnings.tables(&chart, &values::coalesced(&chart, given, Null::Removes).map_err(failed)?, "");
    }
    let chart = &chart;
    let (steps, has_used_chance, queries) = (Cell::new(0_usize), Cell::new(false), Rc::default());
    let render = |session: &Session| {
        let values = values::coalesced(chart, given, Null::Removes).map_err(failed)?;
        if !options.skip_schema_validation {
            schema::check(chart, &values).map_err(failed)?;
        }
        check_cluster(chart, &version)?;
        let capabilities = Capabilities::new(&version, &options.api_versions, Rc::clone(&queries));
        let top = record([
            ("Release", release(options)),
            ("Capabilities", Value::Object(Rc::new(capabilities))),
            ("Values", Value::Map(values)),
        ]);
        let Value::Map(top) = top else { return Ok(Vec::new()) };
        let printed = engine::parse(chart, &top, options.skip_failures)?.run(session)?;
        steps.set(steps.get().saturating_add(session.steps()));
        has_used_chance.set(has_used_chance.get() || session.has_used_circumstances());
        documents(chart, &printed, options)
    };
    let within =
        windlass_template::Limits { output_bytes: limits.bundle_bytes, depth: limits.depth, steps: limits.steps };
    let session = |circumstances| Session::new(&within, circumstances).with_cancellation(options.given_up.clone());
    let documents = match options.chance {
        Randomness::None | Randomness::Fresh(_) => render(&session(options.chance.circumstances())),
        Randomness::Kept(circumstances) => {
            stable_random::render_with_stable_values(&circumstances.seed, &|draws: Draws| {
                let session = session(Some(circumstances)).with_draws(draws);
                render(&session).map(|documents| (documents, session.drawn()))
            })
        }
    }?;
    Ok(RenderedChart {
        documents,
        steps: steps.get(),
        has_used_chance: has_used_chance.get(),
        api_queries: queries.take(),
    })
}

fn documents(
    chart: &Chart,
    printed: &std::collections::BTreeMap<String, Vec<u8>>,
    options: &HelmOptions,
) -> Result<Vec<ChartDocument>, Problem> {
    let mut documents = Vec::new();
    if options.include_crds {
        for (source, file) in chart.definitions("") {
            documents.push(ChartDocument::definition(source, &file.data)?);
        }
    }
    documents.extend(manifest::documents(printed)?);
    documents
        .retain(|document| !((options.skip_hooks && document.is_hook()) || (options.skip_tests && document.is_test())));
    Ok(documents)
}

fn release(options: &HelmOptions) -> Value {
    record([
        ("Name", options.release.as_str().into()),
        ("Namespace", options.namespace.as_str().into()),
        ("IsUpgrade", options.is_upgrade.into()),
        ("IsInstall", (!options.is_upgrade).into()),
        ("Revision", Value::int(1)),
        ("Service", "Helm".into()),
    ])
}

fn check_dependencies(chart: &Chart) -> Result<(), Problem> {
    let missing = dependencies::missing(chart).join(", ");
    if missing.is_empty() {
        return Ok(());
    }
    Err(failed(format!(
        "an error occurred while checking for chart dependencies. You may need to run 'helm dependency build' to fetch missing \
         dependencies: found in Chart.yaml, but missing in charts/ directory: {missing}"
    )))
}

/// Checks that a Helm release name is a DNS subdomain that is short enough to take a suffix in a label value.
fn check_release(name: &str) -> Result<(), Problem> {
    let is_word = |part: &str| {
        let ends = [part.chars().next(), part.chars().next_back()];
        part.chars().all(|next| next.is_ascii_lowercase() || next.is_ascii_digit() || next == '-')
            && ends.iter().all(|end| end.is_some_and(|end| end != '-'))
    };
    if name.len() <= RELEASE_BYTES_MAX && name.split('.').all(is_word) {
        return Ok(());
    }
    Err(failed(format!(
        "release name check failed: release name {name:?}: invalid release name, must match regex \
         ^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$ and the length must not be longer than \
         {RELEASE_BYTES_MAX}"
    )))
}

fn check_cluster(chart: &Chart, version: &KubeVersion) -> Result<(), Problem> {
    let wanted = &chart.metadata.kube_version;
    let is_allowed = || {
        let constraint = Constraint::parse(wanted).ok();
        constraint.zip(version.version()).is_some_and(|(constraint, version)| constraint.allows(&version))
    };
    if wanted.is_empty() || is_allowed() {
        return Ok(());
    }
    let message =
        format!("chart requires kubeVersion: {wanted} which is incompatible with Kubernetes {}", version.full);
    Err(failed(message))
}

#[cfg(test)]
mod tests;
