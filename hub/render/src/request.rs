//! The entry point for rendering an Application's sources, with its request and result types.

use std::collections::BTreeMap;

use serde_json::Value;
use windlass_model::{
    helm_release::{HelmLifecycle, LIFECYCLE_OPTION},
    resource::ApplicationSource,
};

use crate::{
    build_options,
    detect::{self, SourceType},
    directory,
    environment::{
        ApiQueries, BuildEnvironment, EnvironmentReads, RecordedEnvironment, check_choices, check_structure,
    },
    error::{Problem, ProblemKind, RenderError},
    helm,
    kustomize::build_adjusted,
    limits::Limits,
    overrides, path,
    reader::{self, ReadUsage, Reader},
    secrets,
    sops::{self, SopsFiles},
    tree::Tree,
};

const NO_PLUGINS: &str = "the source needs a config management plugin. Only a hub calls plugins, after all hubs are upgraded \
                          and `[plugins]` in their configuration names the sidecars (how-to/use-plugins.md)";

/// A request to render one Application source at one commit.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    /// The files of the commit.
    pub tree: &'a dyn Tree,
    pub source: &'a ApplicationSource,
    /// The details of the Application and its destination cluster that affect rendering.
    pub environment: &'a BuildEnvironment,
    pub limits: &'a Limits,
}

impl std::fmt::Debug for Request<'_> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("Request")
            .field("source", self.source)
            .field("environment", self.environment)
            .finish_non_exhaustive()
    }
}

/// The result of rendering one source.
#[derive(Debug, Clone, PartialEq)]
pub struct RenderedSource {
    /// The tool that rendered the source.
    pub source_type: SourceType,
    /// The manifests in the tool's output order, with `List` resources expanded.
    pub manifests: Vec<Value>,
    /// Warnings for the author of the source.
    pub warnings: Vec<String>,
    /// The files that were skipped because they could not be read as manifests. See [`crate::contains_manifests`].
    pub unreadable: Vec<String>,
    /// Whether a Helm chart was rendered.
    pub has_charts: bool,
    /// The Application-specific values of the build environment that the result depends on.
    pub environment_reads: EnvironmentReads,
    /// The APIs of the cluster that the result depends on.
    pub api_queries: ApiQueries,
    /// The path that is in `read` only because the Application's own override file would be there.
    pub own_path: Option<String>,
    /// The object ID of every path that was looked up, with `None` for missing paths. The result stays valid while
    /// these IDs are unchanged.
    pub read: BTreeMap<String, Option<String>>,
    pub usage: ReadUsage,
}

/// Renders one Application source to manifests.
///
/// # Errors
/// The source cannot be rendered. The error contains all problems that could be found in one pass.
pub fn render(request: &Request<'_>) -> Result<RenderedSource, RenderError> {
    let mut rendered = render_source(request, false)?;
    check_structure(request, &mut rendered)?;
    check_choices(request, &mut rendered)?;
    Ok(rendered)
}

pub(crate) fn render_source(request: &Request<'_>, has_stand_ins: bool) -> Result<RenderedSource, RenderError> {
    let environment = &RecordedEnvironment::new(request.environment);
    let mut reader = Reader::new(request.tree, request.limits);
    reader.has_stand_ins = has_stand_ins;
    reader.certificate_millis = request.environment.certificate_millis;
    reader.sops = SopsFiles::new(environment);
    let root = path::join("", request.source.path.trim_matches('/'))
        .map_err(|problem| problem.in_field("spec.source.path"))?;
    check_root(&mut reader, &root)?;
    let source = detect::normalized(request.source, environment);
    let source = detect::overridden(&mut reader, &root, &source, environment)?;
    let source_type = match environment.plugin_output {
        Some(_) => SourceType::Plugin,
        None => detect::source_type(&mut reader, &root, &source)?,
    };
    environment.cluster_values.check(&source, source_type)?;
    let manifests = match source_type {
        SourceType::Directory => directory::render(&mut reader, &root, &source, environment),
        SourceType::Kustomize => kustomize(&mut reader, &root, &source, environment),
        SourceType::Helm => helm::source::render(&mut reader, &root, &source, environment),
        SourceType::Plugin => match environment.plugin_output {
            Some(output) => crate::plugin::manifests(output),
            None => {
                return Err(Problem::new(ProblemKind::NeedsPlugin, NO_PLUGINS).in_field("spec.source.plugin").into());
            }
        },
    };
    // A plugin resolves secrets itself, and leaves its annotations in the output.
    let checks_secrets = !environment.allows_unresolved_secrets && source_type != SourceType::Plugin;
    let manifests = manifests.map_err(|error| reader.sops.redact_error(error));
    let mut manifests =
        manifests.map_err(|error| if checks_secrets { reader.encrypted.explain(error) } else { error })?;
    let substituted = environment.cluster_values.substitute(&source, &mut manifests, request.limits.bundle_bytes);
    let warning = substituted.map_err(|problem| reader.sops.redact_error(problem.into()))?;
    reader.warnings.extend(warning);
    finish_charts(&mut reader, &mut manifests, source_type, environment)?;
    if checks_secrets {
        secrets::check(&manifests, &reader.encrypted, &mut reader.warnings)?;
    }
    sops::attach_files(&mut reader, &mut manifests)?;
    manifests.iter().try_for_each(check_name).map_err(|problem| reader.sops.redact_error(problem.into()))?;
    reader.warnings.iter_mut().for_each(|warning| reader.sops.redact(warning));
    check_limits(&manifests, request.limits)?;
    let (read, own_path, environment_reads) = (reader.object_ids()?, reader.own_path(), environment.reads());
    let Reader { warnings, unreadable, has_charts, api_queries, usage, .. } = reader;
    Ok(RenderedSource {
        source_type,
        manifests,
        warnings,
        unreadable,
        has_charts,
        environment_reads,
        api_queries: if environment.has_read_apis() { api_queries } else { ApiQueries::default() },
        own_path,
        read,
        usage,
    })
}

/// Marks the values that a source's charts have generated, and reports what the charts cannot do without an agent.
fn finish_charts(
    reader: &mut Reader<'_>,
    manifests: &mut [Value],
    source_type: SourceType,
    environment: &RecordedEnvironment<'_>,
) -> Result<(), Problem> {
    let is_indirect = source_type == SourceType::Plugin || (reader.has_charts && source_type != SourceType::Helm);
    if is_indirect && environment.helm_lifecycle == HelmLifecycle::Required {
        return Err(helm::source::unsupported_lifecycle("a plugin or Kustomize's helmCharts"));
    }
    helm::mark_generated(manifests, &reader.generated, environment.key_renewals);
    if let Some(query) = reader.empty_lookup.take() {
        let remedy = if is_indirect { "use the chart as a Helm source, with" } else { "add" };
        reader.warnings.push(format!(
            "a chart looks up {query} and gets nothing, because the hub cannot read the cluster: {remedy} the sync option \
             {LIFECYCLE_OPTION}=true"
        ));
    }
    if reader.has_used_chance {
        environment.record(EnvironmentReads::TIME_AND_SEED);
    }
    if reader.has_issued_certificate {
        environment.record(EnvironmentReads::CERTIFICATE_TIME);
    }
    Ok(())
}

/// An Application's `.argocd-source-<app>.yaml` in the directory of a source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnOverride {
    pub path: String,
    /// Whether the file certainly does not exist. Only then may the Application use another Application's result.
    pub is_absent: bool,
}

/// Returns the override file that [`render`] looks up for this Application, or `None` if it looks up none.
#[must_use]
pub fn own_override(request: &Request<'_>) -> Option<OwnOverride> {
    let root = path::join("", request.source.path.trim_matches('/')).ok()?;
    let path = path::join(&root, &RecordedEnvironment::new(request.environment).own_override_file()?).ok()?;
    Some(OwnOverride { is_absent: reader::is_absent(request.tree, &path), path })
}

/// Renders all sources of an Application, with one size limit for their combined output. A source that only provides a
/// `ref` yields `None`.
///
/// # Errors
/// Returns the index and error of the first source that fails to render.
pub fn render_all(requests: &[Request<'_>]) -> Result<Vec<Option<RenderedSource>>, (usize, RenderError)> {
    if let [only] = requests {
        return render(only).map(|rendered| vec![Some(rendered)]).map_err(|error| (0, error));
    }
    let (mut all, mut bytes) = (Vec::new(), 0_usize);
    for (index, request) in requests.iter().enumerate() {
        let rendered = (!request.source.is_ref_only()).then(|| render(request)).transpose();
        let rendered = rendered.map_err(|error| (index, error.of_source(index)))?;
        bytes = rendered.iter().flat_map(|it| &it.manifests).map(size).fold(bytes, usize::saturating_add);
        if bytes > request.limits.bundle_bytes {
            let problem = Problem::limit("bundle_bytes", request.limits.bundle_bytes).in_field("spec.sources");
            return Err((index, problem.into()));
        }
        all.push(rendered);
    }
    Ok(all)
}

pub(crate) fn check_root(reader: &mut Reader<'_>, root: &str) -> Result<(), Problem> {
    if reader.is_directory(root)? {
        return Ok(());
    }
    let reason = match reader.file(root)? {
        Some(_) => "app path is not a directory",
        None => "app path does not exist",
    };
    Err(Problem::new(ProblemKind::NotFound, reason).in_file(root).in_field("spec.source.path"))
}

fn kustomize(
    reader: &mut Reader<'_>,
    root: &str,
    source: &ApplicationSource,
    environment: &RecordedEnvironment<'_>,
) -> Result<Vec<Value>, RenderError> {
    let options = source.kustomize.as_ref();
    let flags = build_options::flags(options, environment, &mut reader.warnings);
    build_adjusted(reader, root, &flags, &mut |kustomization, reader| match options {
        Some(options) => overrides::apply(kustomization, options, source, environment, reader, root),
        None => Ok(()),
    })
}

/// Rejects a manifest whose name, namespace or `generateName` is not a string, such as an unquoted number.
pub(crate) fn check_name(manifest: &Value) -> Result<(), Problem> {
    let Some(metadata) = manifest.get("metadata") else { return Ok(()) };
    for field in ["name", "namespace", "generateName"] {
        let Some(value) = metadata.get(field).filter(|value| !value.is_string() && !value.is_null()) else { continue };
        let kind = manifest.get("kind").and_then(Value::as_str).unwrap_or_default();
        let message =
            format!("the {field} of the manifest of kind '{kind}' is {value}, which is not a string: put it in quotes");
        return Err(Problem::new(ProblemKind::Object, message).in_field(format!("metadata.{field}")));
    }
    Ok(())
}

/// Checks the size of each manifest and of all together.
fn check_limits(manifests: &[Value], limits: &Limits) -> Result<(), Problem> {
    if manifests.len() > limits.bundle_resources {
        return Err(Problem::limit("bundle_resources", limits.bundle_resources));
    }
    let mut bundle = 0_usize;
    for manifest in manifests {
        let bytes = size(manifest);
        if bytes > limits.manifest_bytes {
            let text = |pointer: &str| manifest.pointer(pointer).and_then(Value::as_str).unwrap_or_default();
            let message = format!("the manifest of {} '{}' has {} bytes", text("/kind"), text("/metadata/name"), bytes);
            return Err(Problem::limit("manifest_bytes", limits.manifest_bytes).with_context(message));
        }
        bundle = bundle.saturating_add(bytes);
    }
    if bundle > limits.bundle_bytes { Err(Problem::limit("bundle_bytes", limits.bundle_bytes)) } else { Ok(()) }
}

/// Returns the size of `value` as JSON, in bytes.
pub(crate) fn size(value: &Value) -> usize {
    let mut counter = Counter(0);
    // Counting cannot fail, and a value can always be written.
    let _ = serde_json::to_writer(&mut counter, value);
    counter.0
}

struct Counter(usize);

impl std::io::Write for Counter {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0 = self.0.saturating_add(bytes.len());
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}
