//! Renders a source again with stand-ins for its cluster values, to find the parts of the manifests that a cluster decides.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use windlass_model::{
    cluster_values::{HelmValueType, PublishedValues, YAML_SYNTAX},
    images, manifest,
};

use super::{ApiQueries, BuildEnvironment, EnvironmentReads, cluster_values::FIELD};
use crate::{
    error::{Problem, RenderError},
    request::{RenderedSource, Request, render_source},
};

/// Renders with the result of `replace` for each key and value. Adds to `queries`, because the outcome of a check
/// depends on the APIs that this rendering queries too.
fn render_with(
    request: &Request<'_>,
    queries: &mut ApiQueries,
    replace: impl Fn(&str, &str) -> String,
) -> Result<RenderedSource, RenderError> {
    let mut environment: BuildEnvironment = request.environment.clone();
    let values = request.environment.cluster_values.published.iter();
    environment.cluster_values.published =
        PublishedValues::new(values.map(|(key, value)| (key.to_owned(), replace(key, value))));
    let rendered = render_source(&Request { environment: &environment, ..*request }, true)?;
    queries.merge(&rendered.api_queries);
    Ok(rendered)
}

fn refuse(message: String) -> Problem {
    Problem::field(message).in_field(FIELD)
}

/// Refuses Helm values whose commas or asterisks add or remove a field, an item or a manifest, as in `args: [{{ .Values.a }}]`.
pub(crate) fn check_structure(request: &Request<'_>, rendered: &mut RenderedSource) -> Result<(), Problem> {
    let published = &request.environment.cluster_values.published;
    let keys = request.source.cluster_values.iter().flat_map(|it| &it.helm).map(|it| it.key_and_type().0);
    let keys: Vec<&str> = keys.filter(|key| published.get(key).is_ok_and(|it| it.contains(YAML_SYNTAX))).collect();
    if keys.is_empty() {
        return Ok(());
    }
    let subject = format!("a comma or * in the cluster value {}", keys.join(" or "));
    let probe = render_with(request, &mut rendered.api_queries, |_, value| without_syntax(value))
        .map_err(|error| refuse(format!("the chart renders only with {subject}: {error}")))?;
    let mut pairs = (0..rendered.manifests.len().max(probe.manifests.len()))
        .map(|index| (rendered.manifests.get(index), probe.manifests.get(index)));
    let changed = pairs.find(|(real, plain)| real.map(structure) != plain.map(structure));
    let Some(changed) = changed.and_then(|(real, plain)| real.or(plain)) else { return Ok(()) };
    Err(refuse(format!(
        "{subject} changes the structure of a {}; make the chart use the value as one quoted string",
        manifest::kind(changed)
    )))
}

fn without_syntax(text: &str) -> String {
    text.replace(YAML_SYNTAX, "z")
}

/// Returns a description of the fields, items and types in a value. The parser's limits bound the recursion.
fn structure(value: &Value) -> String {
    match value {
        Value::Array(items) => format!("[{}]", items.iter().map(structure).collect::<String>()),
        Value::Object(fields) => {
            let mut all: Vec<_> =
                fields.iter().map(|(name, it)| format!("{:?}{}", without_syntax(name), structure(it))).collect();
            all.sort_unstable();
            format!("{{{}}}", all.concat())
        }
        Value::String(_) => "s".to_owned(),
        Value::Null | Value::Bool(_) | Value::Number(_) => "v".to_owned(),
    }
}

/// Refuses manifests in which a cluster chooses a namespace, or an air-gapped site chooses an image. An export would fetch
/// that image with the credentials of the hub's operator.
///
/// A template can encode a value in any way, so searching the names for it is no test. Instead, every namespace and image
/// must also result from two sets of stand-ins, which keep only the punctuation of the cluster's values.
pub(crate) fn check_choices(request: &Request<'_>, rendered: &mut RenderedSource) -> Result<(), Problem> {
    let is_air_gapped = request.environment.cluster_values.is_air_gapped;
    let Some(references) = &request.source.cluster_values else { return Ok(()) };
    let destination = request.environment.app_namespace.as_str();
    let exported = if is_air_gapped { exported_images(rendered) } else { BTreeSet::new() };
    // A substitution in a namespace has been refused already.
    let placed = if references.helm.is_empty() {
        BTreeMap::new()
    } else {
        rendered.environment_reads = rendered.environment_reads | EnvironmentReads::NAMESPACE;
        count_outside(rendered, destination)
    };
    if exported.is_empty() && placed.is_empty() {
        return Ok(());
    }
    // A declared Boolean only selects one of two results that are both in Git.
    let is_switch =
        |key: &str| references.helm.iter().any(|it| it.key_and_type() == (key, Some(HelmValueType::Boolean)));
    for fill in [('a', '1'), ('b', '2')] {
        let probe = render_with(request, &mut rendered.api_queries, |key, value| {
            if is_switch(key) { value.to_owned() } else { stand_in(value, fill) }
        });
        let probe = probe.map_err(|error| {
            refuse(format!(
                "cannot check that the cluster chooses no namespace and no exported image, because the source does not \
                 render with other values: {error}"
            ))
        })?;
        let expected = count_outside(&probe, destination);
        let chosen = placed.iter().find(|&(place, count)| expected.get(place).is_none_or(|most| most < count));
        if let Some(((kind, namespace), _)) = chosen {
            return Err(refuse(format!(
                "a cluster value puts a {kind} into the namespace {namespace:?}, which a cluster may not choose; name the \
                 namespace in Git"
            )));
        }
        if let Some(image) = exported.difference(&exported_images(&probe)).next() {
            return Err(refuse(format!(
                "the image {image:?} depends on a cluster value, which an air-gapped site may not choose; name the image in Git"
            )));
        }
    }
    Ok(())
}

/// Returns the number of manifests of each kind in each namespace other than the destination. Names may depend on values.
fn count_outside(rendered: &RenderedSource, destination: &str) -> BTreeMap<(String, String), usize> {
    let mut counts = BTreeMap::new();
    for resource in &rendered.manifests {
        let namespace = manifest::namespace(resource);
        if !namespace.is_empty() && namespace != destination {
            *counts.entry((manifest::kind(resource).to_owned(), namespace.to_owned())).or_insert(0_usize) += 1;
        }
    }
    counts
}

fn exported_images(rendered: &RenderedSource) -> BTreeSet<String> {
    rendered.manifests.iter().flat_map(images::find).collect()
}

/// Returns a value of the same shape, so that a template which splits or parses it still renders.
fn stand_in(value: &str, (letter, digit): (char, char)) -> String {
    let replace = |own: char| match own {
        '0'..='9' => digit,
        'a'..='z' | 'A'..='Z' => letter,
        _ => own,
    };
    value.chars().map(replace).collect()
}
