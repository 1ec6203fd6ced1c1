//! Applies `source.kustomize` to the root kustomization, with the same effect as the `kustomize edit` commands that
//! Argo CD runs.

use std::collections::BTreeMap;

use serde_json::Value;
use windlass_formats::glob::{self, Dialect};
use windlass_model::resource::{
    ApplicationSource, KustomizePatch, KustomizeReplica, KustomizeSelector, KustomizeSource,
};

use crate::{
    environment::RecordedEnvironment,
    error::Problem,
    kustomize::{
        file::{FILE_NAMES, Image, Kustomization, Label, Patch, PatchOptions, Replica, Selector},
        id::{Gvk, ResourceId},
    },
    path,
    reader::Reader,
    remote::GitDirectory,
};

/// The placeholder in an image override that keeps the kustomization's name, tag or digest.
const KEEP: &str = "*";
/// The characters that make a component path a glob pattern.
const WILD: [char; 3] = ['*', '?', '['];

/// Applies the overrides in the order in which Argo CD runs the commands.
pub(crate) fn apply(
    kustomization: &mut Kustomization,
    overrides: &KustomizeSource,
    source: &ApplicationSource,
    environment: &RecordedEnvironment<'_>,
    reader: &mut Reader<'_>,
    root: &str,
) -> Result<(), Problem> {
    if !overrides.name_prefix.is_empty() {
        kustomization.name_prefix.clone_from(&overrides.name_prefix);
    }
    if !overrides.name_suffix.is_empty() {
        kustomization.name_suffix.clone_from(&overrides.name_suffix);
    }
    let images = overrides.images.iter().map(|image| environment.expand(image, source));
    set_images(kustomization, images)?;
    set_replicas(kustomization, &overrides.replicas)?;
    let labels = overrides.common_labels.iter().map(|(key, value)| (key, unquoted(environment.expand(value, source))));
    add_labels(kustomization, overrides, labels.collect(), reader)?;
    let expand = |value: &String| {
        if overrides.common_annotations_envsubst { environment.expand(value, source) } else { value.clone() }
    };
    for (key, value) in &overrides.common_annotations {
        let forced = overrides.force_common_annotations;
        let value = unquoted(expand(value));
        add(&mut kustomization.common_annotations, "commonAnnotations", key, value, forced, reader);
    }
    if !overrides.namespace.is_empty() {
        kustomization.namespace.clone_from(&overrides.namespace);
    }
    kustomization.patches.extend(overrides.patches.iter().map(patch));
    for pattern in &overrides.components {
        if overrides.ignore_missing_components && (pattern.contains(WILD) || GitDirectory::parse(pattern).is_some()) {
            reader.warnings.push(format!(
                "kustomize.components: '{pattern}' is skipped: with ignoreMissingComponents, a component must be a path in the repository"
            ));
            continue;
        }
        for component in matching(pattern, reader, root)? {
            let is_passed_over = overrides.ignore_missing_components && !is_component(&component, reader, root)?;
            if !is_passed_over && !kustomization.components.contains(&component) {
                kustomization.components.push(component);
            }
        }
    }
    Ok(())
}

/// Expands a glob pattern to directories, as `kustomize edit add component` does. A plain path or URL is returned
/// unchanged.
fn matching(pattern: &str, reader: &mut Reader<'_>, root: &str) -> Result<Vec<String>, Problem> {
    if !pattern.contains(WILD) || GitDirectory::parse(pattern).is_some() {
        return Ok(vec![pattern.to_owned()]);
    }
    let mut found = vec![String::new()];
    for part in pattern.split('/') {
        let mut next = Vec::new();
        for above in found {
            let below = |name: &str| if above.is_empty() { name.to_owned() } else { format!("{above}/{name}") };
            if !part.contains(WILD) {
                next.push(below(part));
                continue;
            }
            for entry in reader.directory(&path::join(root, &above)?)?.unwrap_or_default() {
                if glob::matches(part, &entry.name, Dialect::GoPath) {
                    next.push(below(&entry.name));
                }
            }
        }
        found = next;
    }
    let mut directories = Vec::new();
    for candidate in found {
        if reader.is_directory(&path::join(root, &candidate)?)? {
            directories.push(candidate);
        }
    }
    Ok(directories)
}

/// Returns whether the directory `component` contains a kustomization file. A remote component is assumed to exist.
fn is_component(component: &str, reader: &mut Reader<'_>, root: &str) -> Result<bool, Problem> {
    let mut found = GitDirectory::parse(component).is_some();
    for name in FILE_NAMES {
        found = found || reader.file(&path::join(root, &format!("{component}/{name}"))?)?.is_some();
    }
    Ok(found)
}

/// Removes surrounding double quotes, as `kustomize edit` does for its arguments.
fn unquoted(value: String) -> String {
    match value.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
        Some(inner) => inner.to_owned(),
        None => value,
    }
}

/// Applies image overrides like `kustomize edit set image`: entries with the same name are replaced, and the list is
/// sorted.
fn set_images(kustomization: &mut Kustomization, arguments: impl Iterator<Item = String>) -> Result<(), Problem> {
    let mut images: BTreeMap<String, Image> = BTreeMap::new();
    for argument in arguments {
        let image = parse_image(&argument)?;
        images.insert(image.name.clone(), image);
    }
    if images.is_empty() {
        return Ok(());
    }
    for known in std::mem::take(&mut kustomization.images) {
        match images.get_mut(&known.name) {
            None => {
                images.insert(known.name.clone(), known);
            }
            Some(image) => {
                for (mine, theirs) in [
                    (&mut image.new_name, known.new_name),
                    (&mut image.new_tag, known.new_tag),
                    (&mut image.digest, known.digest),
                ] {
                    if mine == KEEP {
                        *mine = theirs;
                    }
                }
            }
        }
    }
    for image in images.values_mut() {
        for part in [&mut image.new_name, &mut image.new_tag, &mut image.digest] {
            if part == KEEP {
                part.clear();
            }
        }
    }
    kustomization.images = images.into_values().collect();
    Ok(())
}

/// Parses an image override of the form `[old=]name[:tag|@digest]`.
fn parse_image(argument: &str) -> Result<Image, Problem> {
    let (old, value) = match argument.split_once('=') {
        Some((old, value)) => (Some(old), value),
        None => (None, argument),
    };
    let (name, tag, digest) = crate::kustomize::split_image(value);
    if name == argument {
        let message = format!(
            "invalid format of image '{argument}', use one of the following options: <image>=<newimage>:<newtag>, <image>=<newimage>@<digest>, <image>=<newimage>, <image>:<newtag>, <image>@<digest>"
        );
        return Err(Problem::field(message).in_field("kustomize.images"));
    }
    let mut image = Image { new_tag: tag.to_owned(), digest: digest.to_owned(), ..Image::default() };
    match old {
        None => image.name = name.to_owned(),
        Some(old) => {
            image.name = old.to_owned();
            image.new_name = name.to_owned();
        }
    }
    Ok(image)
}

/// Applies replica overrides like `kustomize edit set replicas`.
fn set_replicas(kustomization: &mut Kustomization, overrides: &[KustomizeReplica]) -> Result<(), Problem> {
    if overrides.is_empty() {
        return Ok(());
    }
    let mut replicas: BTreeMap<String, Replica> =
        kustomization.replicas.drain(..).map(|replica| (replica.name.clone(), replica)).collect();
    for KustomizeReplica { name, count } in overrides {
        let number = match &count.0 {
            Value::Number(number) => number.as_i64(),
            Value::String(text) => text.parse().ok(),
            _ => None,
        };
        let Some(count) = number.filter(|count| *count >= 0) else {
            let message = format!("the replica count of '{name}' is not a whole number: {}", count.0);
            return Err(Problem::field(message).in_field("kustomize.replicas"));
        };
        replicas.insert(name.clone(), Replica { name: name.clone(), count });
    }
    kustomization.replicas = replicas.into_values().collect();
    Ok(())
}

/// Adds common labels like `kustomize edit add label`.
fn add_labels(
    kustomization: &mut Kustomization,
    overrides: &KustomizeSource,
    labels: BTreeMap<&String, String>,
    reader: &mut Reader<'_>,
) -> Result<(), Problem> {
    if labels.is_empty() {
        return Ok(());
    }
    let forced = overrides.force_common_labels;
    if !overrides.label_without_selector {
        if overrides.label_include_templates {
            let message = "labelIncludeTemplates needs labelWithoutSelector";
            return Err(Problem::field(message).in_field("kustomize.labelIncludeTemplates"));
        }
        for (key, value) in labels {
            add(&mut kustomization.common_labels, "commonLabels", key, value, forced, reader);
        }
        return Ok(());
    }
    let include_templates = overrides.label_include_templates;
    let fits = |label: &Label| !label.include_selectors && label.include_templates == include_templates;
    let index = match kustomization.labels.iter().position(fits) {
        Some(index) => index,
        None => {
            kustomization.labels.push(Label { include_templates, ..Label::default() });
            kustomization.labels.len().saturating_sub(1)
        }
    };
    if let Some(label) = kustomization.labels.get_mut(index) {
        for (key, value) in labels {
            add(&mut label.pairs, "labels", key, value, forced, reader);
        }
    }
    Ok(())
}

/// Sets a label or annotation in `map`. Overriding a different value adds a warning unless `forced` is set.
fn add(
    map: &mut BTreeMap<String, String>,
    field: &str,
    key: &str,
    value: String,
    forced: bool,
    reader: &mut Reader<'_>,
) {
    if let Some(old) = map.get(key).filter(|old| **old != value && !forced) {
        reader.warnings.push(format!(
            "kustomize.{field}: the Application overrides the overlay's '{key}': '{old}' becomes '{value}'"
        ));
    }
    map.insert(key.to_owned(), value);
}

fn patch(patch: &KustomizePatch) -> Patch {
    let option = |name: &str| patch.options.get(name).copied().unwrap_or_default();
    Patch {
        path: patch.path.clone(),
        patch: patch.patch.clone(),
        target: patch.target.as_ref().map(selector),
        options: PatchOptions {
            allow_name_change: option("allowNameChange"),
            allow_kind_change: option("allowKindChange"),
        },
    }
}

fn selector(selector: &KustomizeSelector) -> Selector {
    let gvk = Gvk { group: selector.group.clone(), version: selector.version.clone(), kind: selector.kind.clone() };
    Selector {
        id: ResourceId {
            gvk,
            name: selector.name.clone(),
            namespace: selector.namespace.clone(),
            cluster_scoped: false,
        },
        annotation_selector: selector.annotation_selector.clone(),
        label_selector: selector.label_selector.clone(),
    }
}
