//! An in-process implementation of `kustomize build` 5.8.
//!
//! Each file is parsed into YAML nodes that keep their style and type. Every step edits those nodes, and they are
//! converted to JSON only at the end. The modules mirror Kustomize's structure:
//!
//! - `file`, `decode`: parsing the kustomization file; `config`: the fields that transformers act on
//! - `build`: recursion and step order; `plugin`: built-in plugins configured by resources
//! - `resource`, `id`, `resource_map`, `shared_scalar`: resources, their identities and their rename history
//! - `charts`: `helmCharts`, rendered by `crate::helm`
//! - `transform`, `generator`, `replacement`, `variables`, `name_reference`, `hash`, `sort`: the build steps
//! - `merge`, `json_patch`, `schema`: patches; `fields`, `fieldspec`, `path_match`: node traversal
//!
//! It never follows a link out of the repository, fetches anything or runs an executable.

mod build;
mod build_annotations;
mod charts;
mod config;
mod decode;
mod fields;
mod fieldspec;
pub(crate) mod file;
mod files;
mod generator;
mod growth;
mod hash;
pub(crate) mod id;
mod json_patch;
mod json_text;
mod json_value;
mod ksops;
mod merge;
mod name_reference;
mod origin;
mod path_match;
mod pattern;
mod plugin;
mod replacement;
mod resource;
mod resource_map;
mod schema;
mod selector;
mod shared_scalar;
mod sort;
mod transform;
mod variables;
mod yaml_text;

use serde_json::Value;
use windlass_formats::yaml::{self, Node};

use self::{
    build::Build,
    file::Kustomization,
    origin::transformations_yaml,
    resource::{Resource, set_metadata_map},
    resource_map::ResourceMap,
};
use crate::{
    error::{Problem, RenderError},
    helm::Randomness,
    limits::Limits,
    reader::Reader,
    tree::Tree,
};

/// The Kustomize version whose output is reproduced. It appears in the `managedByLabel` value.
const VERSION: &str = "v5.8.3";

/// The supported flags of `kustomize build`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KustomizeFlags {
    /// The `--load-restrictor` flag, which limits the files that a kustomization may read.
    pub load_restrictions: LoadRestrictions,
    /// The `--reorder` flag, which sets the order of the output.
    pub reorder: Reorder,
    /// Whether `--enable-managedby-label` is set.
    pub managed_by_label: bool,
    /// The Helm options if `--enable-helm` is set. Without them, `helmCharts` entries are rejected.
    pub helm: Option<KustomizeHelm>,
}

/// The default Helm options for a kustomization's `helmCharts`. Each chart entry can override them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KustomizeHelm {
    /// The `--helm-kube-version` flag. If empty, Helm's default is used.
    pub kube_version: String,
    /// The `--helm-api-versions` flags.
    pub api_versions: Vec<String>,
    pub chance: Randomness,
}

/// The restriction on which files a kustomization may read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum LoadRestrictions {
    /// Only files in or below the kustomization's directory.
    #[default]
    RootOnly,
    /// Any file in the repository.
    None,
}

/// The order of the output, unless the kustomization has `sortOptions`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Reorder {
    /// The default, which behaves like `Legacy`.
    #[default]
    Unspecified,
    /// Kustomize's legacy order, sorted by kind.
    Legacy,
    /// The order in which the resources were read.
    None,
}

/// The result of a Kustomize build.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct KustomizeOutput {
    /// The manifests, in output order.
    pub manifests: Vec<Value>,
    /// Warnings about deprecated fields, merged duplicate keys and unused variables.
    pub warnings: Vec<String>,
}

impl KustomizeOutput {
    /// Returns the manifests exactly as `kustomize build` prints them.
    #[must_use]
    pub fn to_yaml(&self) -> String {
        yaml::to_yaml_documents(&self.manifests)
    }
}

/// Builds the kustomization in the directory `path`.
///
/// # Errors
/// Fails wherever `kustomize build` fails, or if a limit is exceeded. Each problem names its file and, if known, its
/// line or field.
pub fn kustomize_build(
    tree: &dyn Tree,
    path: &str,
    options: &KustomizeFlags,
    limits: &Limits,
) -> Result<KustomizeOutput, RenderError> {
    let mut reader = Reader::new(tree, limits);
    let path = crate::path::join("", path)?;
    let manifests = build_adjusted(&mut reader, &path, options, &mut |_, _| Ok(()))?;
    Ok(KustomizeOutput { manifests, warnings: reader.warnings })
}

/// Splits an image reference into name, tag and digest.
pub(crate) fn split_image(image: &str) -> (&str, &str, &str) {
    transform::split_image(image)
}

/// Builds a kustomization after `adjust` has modified the root file in memory, as `kustomize edit` would.
pub(crate) fn build_adjusted(
    reader: &mut Reader<'_>,
    path: &str,
    flags: &KustomizeFlags,
    adjust: &mut dyn FnMut(&mut Kustomization, &mut Reader<'_>) -> Result<(), Problem>,
) -> Result<Vec<Value>, RenderError> {
    let mut build = Build::new(reader, flags);
    let (mut map, kustomization) = build.run(path, adjust)?;
    match (&kustomization.sort_options, flags.reorder) {
        (Some(options), _) => sort::by_options(&mut map, options)?,
        (None, Reorder::Legacy | Reorder::Unspecified) => sort::legacy(&mut map),
        (None, Reorder::None) => {}
    }
    let metadata = |option: &str| kustomization.build_metadata.iter().any(|known| known == option);
    let finish = Finish {
        managed_by: flags.managed_by_label || metadata("managedByLabel"),
        origins: metadata("originAnnotations"),
        transformations: metadata("transformerAnnotations"),
    };
    finish.all(map)
}

struct Finish {
    managed_by: bool,
    origins: bool,
    transformations: bool,
}

impl Finish {
    fn all(&self, map: ResourceMap) -> Result<Vec<Value>, RenderError> {
        let mut values = Vec::with_capacity(map.list.len());
        for mut resource in map.list {
            self.annotate(&mut resource)?;
            let value = json_value::of(resource.node)
                .map_err(|error| Problem::object(format!("{}: {}", resource.id, error.kind)).at_line(error.line))?;
            values.push(value);
        }
        Ok(values)
    }

    /// Removes internal build annotations, adds the metadata requested by `buildMetadata`, and converts annotation
    /// values to strings.
    fn annotate(&self, resource: &mut Resource) -> Result<(), Problem> {
        if self.managed_by {
            let label = Node::string(format!("kustomize-{VERSION}"));
            let metadata = fields::child_mapping(&mut resource.node, "metadata")?;
            let labels = fields::child_mapping(metadata, "labels")?;
            if labels.is_null() {
                *labels = Node::Mapping(Vec::new());
            }
            fields::set_field(labels, "app.kubernetes.io/managed-by", label)?;
            resource.propagate_shared_edits();
        }
        let mut annotations = resource.annotations();
        annotations.retain(|name, _| !build_annotations::is_build_annotation(name));
        if self.origins {
            if let Some(origin) = &resource.origin {
                annotations.insert(build_annotations::ORIGIN.to_owned(), origin.to_yaml());
            }
        } else {
            annotations.remove(build_annotations::ORIGIN);
        }
        if self.transformations {
            if !resource.transformations.is_empty() {
                let text = transformations_yaml(&resource.transformations);
                annotations.insert(build_annotations::TRANSFORMATIONS.to_owned(), text);
            }
        } else {
            annotations.remove(build_annotations::TRANSFORMATIONS);
        }
        set_metadata_map(&mut resource.node, "annotations", &annotations)
    }
}
