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
mod passes;
mod release;
mod schema;
mod set;
pub(crate) mod source;
mod stable_random;
mod takeover;
mod values;
mod warnings;

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, atomic::AtomicBool},
};

use windlass_formats::{
    glob::{self, Dialect},
    semver::Constraint,
};
use windlass_model::{generated_values, helm_release::Query};
use windlass_template::{
    go::{Map, Session, Templates, TimeAndSeed, Value},
    sprig,
};

pub(crate) use self::stable_random::GeneratedValue;
pub use self::{
    archive::{ArchiveError, ArchiveLimits, unpack_chart, unpack_files},
    details::{ChartDetails, chart_details},
    manifest::ChartDocument,
    release::render_release,
    source::origins::{EffectiveValue, OriginKind, ValueOrigin, effective_values},
    warnings::HelmWarnings,
};
use self::{capabilities::KubeVersion, chart::Chart, passes::template, set::ValueSyntax};
use crate::{
    directory,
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

/// The cluster of a release.
pub trait Cluster: fmt::Debug + Send + Sync {
    /// Returns an object, a list, or an empty map if the object does not exist.
    ///
    /// # Errors
    /// Returns the message with which the chart fails.
    fn lookup(&self, query: &Query) -> Result<serde_json::Value, String>;
}

/// The state of a release in a cluster.
#[derive(Clone, Debug)]
pub struct ReleaseState {
    revision: u32,
    cluster: Arc<dyn Cluster>,
    /// The values that random fields outside Secrets keep.
    pins: BTreeMap<String, String>,
    is_time_real: bool,
    /// Whether the random values may be stand-ins, because the result is only compared.
    is_rough: bool,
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
    /// The time at which generated certificates must be valid. The default is that of `chance`.
    pub certificate_millis: Option<i64>,
    /// `None` for `helm template`, whose lookups find nothing.
    pub state: Option<ReleaseState>,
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
    let options = HelmOptions { certificate_millis: reader.certificate_millis, ..options.clone() };
    let mut rendered = template(chart, given, &options, reader.limits)?;
    reader.has_used_chance |= rendered.has_used_chance;
    reader.has_issued_certificate |= rendered.has_issued_certificate;
    reader.empty_lookup = reader.empty_lookup.take().or(rendered.first_lookup);
    reader.generated.append(&mut rendered.generated);
    reader.api_queries.merge(&rendered.api_queries);
    reader.charge_steps(rendered.steps)?;
    reader.charge_bytes(rendered.documents.iter().map(|document| document.text.len()).sum())?;
    Ok(rendered.documents)
}

/// Returns the manifests in a chart's documents, as Argo CD reads them from the output of `helm template`.
fn manifests_of(mut documents: Vec<ChartDocument>) -> Result<Vec<serde_json::Value>, Problem> {
    manifest::reparse_as_printed(&mut documents)?;
    let mut manifests = Vec::new();
    for document in documents {
        for value in document.values.into_iter().filter(|value| !directory::is_dropped_list(value)) {
            directory::flatten(value, &document.source, 0, &mut manifests)?;
        }
    }
    Ok(manifests)
}

/// Marks the fields of Secrets that still have a generated value, which a patch may have replaced or renamed.
pub(crate) fn mark_generated(manifests: &mut [serde_json::Value], generated: &[GeneratedValue], key_renewals: u32) {
    for secret in manifests.iter_mut().filter(|it| !generated.is_empty() && windlass_model::manifest::is_secret(it)) {
        let data = generated_values::secret_data(secret);
        for value in generated.iter().filter(|value| data.get(&value.field.key) == Some(&value.text)) {
            value.field.clone().mark(secret);
            if key_renewals > 0 {
                let path = ["metadata", "annotations", generated_values::RENEWALS_ANNOTATION];
                windlass_formats::json::set(secret, &path, key_renewals.to_string().into());
            }
        }
    }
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
