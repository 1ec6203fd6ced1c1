//! Detects which tool renders a source, and applies `.argocd-source.yaml` override files.

use serde_json::Value;
use windlass_formats::yaml;
use windlass_model::resource::{ApplicationSource, DirectorySource, KustomizeSource};

use crate::{
    environment::{EnvironmentReads, RecordedEnvironment},
    error::{Problem, ProblemKind},
    kustomize::file::FILE_NAMES,
    path,
    reader::Reader,
};

/// The tool that renders a source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SourceType {
    /// Plain manifests.
    Directory,
    /// A kustomization.
    Kustomize,
    /// A Helm chart.
    Helm,
    /// A config management plugin.
    Plugin,
}

impl SourceType {
    /// Returns the name that Argo CD shows in `status.sourceType`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Directory => "Directory",
            Self::Kustomize => "Kustomize",
            Self::Helm => "Helm",
            Self::Plugin => "Plugin",
        }
    }
}

/// Returns the source's explicit tool, or else detects the tool from the files in `root`.
pub(crate) fn source_type(
    reader: &mut Reader<'_>,
    root: &str,
    source: &ApplicationSource,
) -> Result<SourceType, Problem> {
    if !source.chart.is_empty() {
        // Rendering the chart without its plugin would give wrong output, such as unresolved secret placeholders.
        return Ok(if source.plugin.is_some() { SourceType::Plugin } else { SourceType::Helm });
    }
    let named = [
        (SourceType::Kustomize, source.kustomize.is_some()),
        (SourceType::Helm, source.helm.is_some()),
        (SourceType::Directory, source.directory.is_some()),
        (SourceType::Plugin, source.plugin.is_some()),
    ];
    let mut named = named.into_iter().filter(|(_, is_named)| *is_named).map(|(kind, _)| kind);
    match (named.next(), named.next()) {
        (Some(only), None) => return Ok(only),
        (Some(first), Some(second)) => {
            let message = format!("multiple application sources defined: {},{}", first.name(), second.name());
            return Err(Problem::field(message).in_field("spec.source"));
        }
        (None, _) => {}
    }
    let mut markers: Vec<_> = FILE_NAMES.iter().map(|name| (*name, SourceType::Kustomize)).collect();
    markers.push(("Chart.yaml", SourceType::Helm));
    for (name, source_type) in markers {
        if reader.file(&path::join(root, name)?)?.is_some() {
            return Ok(source_type);
        }
    }
    Ok(SourceType::Directory)
}

/// Returns the source without the tool blocks that Argo CD considers empty, such as the `directory: {recurse: false}` of its web form.
///
/// Argo CD 3.4 removes them from `spec.source` only. In `spec.sources` an empty block still selects the tool.
pub(crate) fn normalized(source: &ApplicationSource, environment: &RecordedEnvironment<'_>) -> ApplicationSource {
    let mut source = source.clone();
    if !environment.is_listed_source {
        source.directory.take_if(|directory| is_empty_directory(directory));
        source.helm.take_if(|helm| is_empty_helm(&helm.0));
        source.kustomize.take_if(|kustomize| is_empty_kustomize(kustomize));
    }
    source
}

fn is_empty_directory(directory: &DirectorySource) -> bool {
    let DirectorySource { recurse, include, exclude, jsonnet, disable_extension_filter } = directory;
    let is_empty_jsonnet = |value: &Value| value.as_object().is_some_and(|fields| fields.values().all(is_zero));
    !recurse
        && include.is_empty()
        && exclude.is_empty()
        && jsonnet.as_ref().is_none_or(|jsonnet| is_empty_jsonnet(&jsonnet.0))
        && disable_extension_filter.as_ref().is_none_or(|disabled| is_zero(&disabled.0))
}

fn is_empty_helm(helm: &Value) -> bool {
    helm.as_object().is_some_and(|fields| fields.values().all(is_zero))
}

/// Returns whether no Kustomize option is set, ignoring the flags that only modify how labels and annotations are
/// applied.
fn is_empty_kustomize(kustomize: &KustomizeSource) -> bool {
    let without_modifiers = KustomizeSource {
        label_without_selector: false,
        label_include_templates: false,
        common_annotations_envsubst: false,
        force_common_labels: false,
        force_common_annotations: false,
        ..kustomize.clone()
    };
    without_modifiers == KustomizeSource::default()
}

/// Returns whether Go would decode the field as its zero value. An empty object, such as `valuesObject: {}`, is not
/// zero.
fn is_zero(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Bool(true) | Value::Number(_) | Value::Object(_) => false,
    }
}

/// Returns the source merged with `.argocd-source.yaml` and then `.argocd-source-<app>.yaml` from its directory. The
/// repository, revision, path, chart and cluster values cannot be overridden.
pub(crate) fn overridden(
    reader: &mut Reader<'_>,
    root: &str,
    source: &ApplicationSource,
    environment: &RecordedEnvironment<'_>,
) -> Result<ApplicationSource, Problem> {
    let mut names = vec![".argocd-source.yaml".to_owned()];
    if let Some(own) = environment.own_override_file()
        && !reader.skip_absent_override(path::join(root, &own)?)?
    {
        environment.record(EnvironmentReads::INSTANCE_NAME);
        names.push(own);
    }
    let mut merged = source.clone();
    for name in names {
        let file = path::join(root, &name)?;
        let Some(content) = reader.file(&file)? else { continue };
        let documents =
            yaml::values(&content, &yaml::Options::default()).map_err(|error| Problem::from_yaml(&file, &error))?;
        let Some(patch) = documents.into_iter().next() else { continue };
        let refuse = |error: serde_json::Error| Problem::new(ProblemKind::Field, error.to_string()).in_file(&file);
        let mut value = serde_json::to_value(&merged).map_err(refuse)?;
        json_patch::merge(&mut value, &patch.value);
        merged = serde_json::from_value(value).map_err(refuse)?;
    }
    merged.repo_url.clone_from(&source.repo_url);
    merged.path.clone_from(&source.path);
    merged.target_revision.clone_from(&source.target_revision);
    merged.chart.clone_from(&source.chart);
    merged.cluster_values.clone_from(&source.cluster_values);
    Ok(merged)
}
