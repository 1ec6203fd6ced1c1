//! Puts the values of the destination cluster into a source's Helm values and manifests.
//!
//! A missing value fails the render. Substitution works on parsed strings, so a value cannot change the structure or
//! the type of a field.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use windlass_formats::json::{self, Json};
use windlass_model::{
    cluster_values::{PublishedValues, ValueReferences},
    images, manifest,
    resource::ApplicationSource,
};

use super::{BuildEnvironment, EnvironmentReads};
use crate::{
    detect::SourceType,
    error::{Problem, RenderError},
    request::{RenderedSource, Request, render_source},
};

const FIELD: &str = "spec.source.clusterValues";
/// The fields that decide which API receives a resource and where it goes. A cluster may not choose them.
const FIXED_FIELDS: [&[&str]; 3] = [&["apiVersion"], &["kind"], &["metadata", "namespace"]];

/// The values of the destination cluster that an Application's sources refer to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterValues {
    pub published: PublishedValues,
    /// Whether exports carry the images in the manifests to the cluster.
    pub is_air_gapped: bool,
}

impl ClusterValues {
    /// Returns a stand-in for each value that a source refers to, for a render that is never deployed.
    #[must_use]
    pub fn placeholders(source: &ApplicationSource) -> Self {
        let keys = source.cluster_values.iter().flat_map(ValueReferences::keys);
        let entries = keys.map(|key| (key.to_owned(), key.to_ascii_lowercase().replace('_', "-")));
        Self { published: PublishedValues::new(entries), is_air_gapped: false }
    }

    fn get(&self, key: &str) -> Result<&str, Problem> {
        let missing = |problem| Problem::field(format!("cannot use the cluster value {key:?}: {problem}"));
        self.published.get(key).map_err(|problem| missing(problem).in_field(FIELD))
    }

    /// Checks that a source can get every value that it refers to.
    pub(crate) fn check(&self, source: &ApplicationSource, tool: SourceType) -> Result<(), RenderError> {
        let Some(references) = &source.cluster_values else { return Ok(()) };
        let keys: BTreeSet<&str> = references.keys().collect();
        let mut problems: Vec<Problem> = keys.into_iter().filter_map(|key| self.get(key).err()).collect();
        if !references.helm.is_empty() && tool != SourceType::Helm {
            let message = "the source is not rendered by Helm; list the keys in `substitute` instead";
            problems.push(Problem::field(message).in_field(format!("{FIELD}.helm")));
        }
        if problems.is_empty() { Ok(()) } else { Err(RenderError { problems }) }
    }

    /// Returns the `--set-string` arguments of a source. No value needs escaping.
    pub(crate) fn helm_arguments(&self, source: &ApplicationSource) -> Result<Vec<String>, Problem> {
        let references = source.cluster_values.iter().flat_map(|references| &references.helm);
        references.map(|it| Ok(format!("{}={}", it.parameter, self.get(&it.key)?))).collect()
    }

    /// Replaces `${KEY}` in the strings of the manifests, which may grow by `bytes_max`.
    pub(crate) fn substitute(
        &self,
        source: &ApplicationSource,
        manifests: &mut [Value],
        bytes_max: usize,
    ) -> Result<(), Problem> {
        let Some(references) = source.cluster_values.as_ref().filter(|it| !it.substitute.is_empty()) else {
            return Ok(());
        };
        let values = references.substitute.iter().map(|key| Ok((key.as_str(), self.get(key)?)));
        let mut substitution = Substitution { values: values.collect::<Result<_, Problem>>()?, room: bytes_max };
        for manifest in manifests {
            let title = format!("{} {}", manifest::kind(manifest), manifest::name(manifest));
            let fixed = FIXED_FIELDS.iter().try_for_each(|path| substitution.refuse(json::text(manifest, path)));
            let result = fixed.and_then(|()| substitution.apply(manifest));
            result
                .map_err(|error| Problem::field(format!("{title}: {error}")).in_field(format!("{FIELD}.substitute")))?;
        }
        Ok(())
    }
}

#[derive(Debug, thiserror::Error)]
enum SubstitutionError {
    #[error("a cluster value cannot be part of apiVersion, kind, metadata.namespace or the name of a field: {0:?}")]
    FixedField(String),
    #[error("the reference to {0:?} has a default or a function, which are not supported")]
    Expression(String),
    #[error("the values make the manifests too large")]
    TooLarge,
}

struct Substitution<'a> {
    values: BTreeMap<&'a str, &'a str>,
    /// The number of bytes that values may still add.
    room: usize,
}

impl Substitution<'_> {
    /// The parser's limits bound the recursion.
    fn apply(&mut self, value: &mut Value) -> Result<(), SubstitutionError> {
        match value {
            Value::String(text) if text.contains("${") => *text = self.expand(text)?,
            Value::Array(items) => items.iter_mut().try_for_each(|item| self.apply(item))?,
            Value::Object(fields) => {
                for (name, field) in fields {
                    self.refuse(name)?;
                    self.apply(field)?;
                }
            }
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
        }
        Ok(())
    }

    fn refuse(&mut self, text: &str) -> Result<(), SubstitutionError> {
        if text.contains("${") && self.expand(text)? != text {
            return Err(SubstitutionError::FixedField(text.to_owned()));
        }
        Ok(())
    }

    /// Names that are not listed stay as they are, so that shell scripts need no escaping.
    fn expand(&mut self, text: &str) -> Result<String, SubstitutionError> {
        let (mut result, mut rest) = (String::with_capacity(text.len()), text);
        while let Some((before, after)) = rest.split_once("${") {
            result.push_str(before);
            let is_end = |next: char| !next.is_ascii_alphanumeric() && !matches!(next, '.' | '_' | '-');
            let (key, tail) = after.split_at_checked(after.find(is_end).unwrap_or(after.len())).unwrap_or(("", after));
            rest = after;
            // A name can contain hyphens, so `${KEY-default}` has been read as one name.
            let mut prefixes = key.match_indices('-').filter_map(|(end, _)| key.get(..end));
            let (key, tail) = match prefixes.find(|it| !self.values.contains_key(key) && self.values.contains_key(it)) {
                Some(listed) => (listed, "-"),
                None => (key, tail),
            };
            match self.values.get(key) {
                None => result.push_str("${"),
                // `$${KEY}` is the escape, and its first dollar sign is already in the result.
                Some(_) if before.ends_with('$') => result.push('{'),
                Some(value) => {
                    rest = tail.strip_prefix('}').ok_or_else(|| SubstitutionError::Expression(key.to_owned()))?;
                    self.room = self.room.checked_sub(value.len()).ok_or(SubstitutionError::TooLarge)?;
                    result.push_str(value);
                }
            }
        }
        result.push_str(rest);
        Ok(result)
    }
}

/// Refuses manifests in which a cluster chooses a namespace, or an air-gapped site chooses an image. An export would fetch
/// that image with the credentials of the hub's operator.
///
/// A template can encode a value in any way, so searching the names for it is no test. Instead, every namespace and image
/// must also result from two sets of stand-ins, which keep only the punctuation of the cluster's values.
pub(crate) fn check_choices(request: &Request<'_>, rendered: &mut RenderedSource) -> Result<(), Problem> {
    let ClusterValues { published, is_air_gapped } = &request.environment.cluster_values;
    let Some(references) = &request.source.cluster_values else { return Ok(()) };
    let destination = request.environment.app_namespace.as_str();
    let exported = if *is_air_gapped { exported_images(rendered) } else { BTreeSet::new() };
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
    let mut source = request.source.clone();
    if rendered.source_type == SourceType::Helm {
        // A schema can list the permitted values, which a stand-in is not among.
        let helm = source.helm.get_or_insert(Json(Value::Null));
        json::set(&mut helm.0, &["skipSchemaValidation"], Value::Bool(true));
    }
    let refuse = |message: String| Problem::field(message).in_field(FIELD);
    for fill in [('a', '1'), ('b', '2')] {
        let stand_ins = published.iter().map(|(key, value)| (key.to_owned(), stand_in(value, fill)));
        let cluster_values =
            ClusterValues { published: PublishedValues::new(stand_ins), is_air_gapped: *is_air_gapped };
        let environment = BuildEnvironment { cluster_values, ..request.environment.clone() };
        let probe = render_source(&Request { source: &source, environment: &environment, ..*request });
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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{Limits, MemoryTree, render};

    const POD: &str = "apiVersion: v1\nkind: Pod\nmetadata: {name: a}\nspec: {containers: [{image: 'IMAGE'}]}";

    fn rendered(files: &[(&str, &str)], references: &Value, is_air_gapped: bool) -> Result<Value, String> {
        let mut tree = MemoryTree::default();
        for (path, text) in files {
            tree.insert(path, text.as_bytes());
        }
        let source = serde_json::from_value(json!({"repoURL": "r", "path": ".", "clusterValues": references})).unwrap();
        let published = PublishedValues::of_config_map(&json!({"data": {"ID": "0012", "ZONE": "eu", "BAD": "a b"}}));
        let cluster_values = ClusterValues { published, is_air_gapped };
        let environment = BuildEnvironment { app_name: "a".to_owned(), cluster_values, ..BuildEnvironment::default() };
        let request = Request { tree: &tree, source: &source, environment: &environment, limits: &Limits::default() };
        render(&request).map(|mut it| it.manifests.remove(0)).map_err(|error| error.to_string())
    }

    fn substituted(fields: &str, keys: &[&str]) -> Result<Value, String> {
        let file = format!("apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: a\n{fields}\n");
        rendered(&[("a.yaml", &file)], &json!({"substitute": keys}), false)
    }

    #[test]
    fn cluster_values_replace_only_listed_names() {
        let found = substituted("data:\n  a: ${ID}\n  b: ${ID}.${ZONE} $${ID} $ID $${HOME} ${", &["ID"]).unwrap();
        assert_eq!(found["data"], json!({"a": "0012", "b": "0012.${ZONE} ${ID} $ID $${HOME} ${"}));
    }

    #[test]
    fn cluster_values_are_refused_by_name() {
        for (fields, key, expected) in [
            ("", "OTHER", "\"OTHER\": the ConfigMap windlass-values"),
            ("", "BAD", "\"BAD\": a value must have"),
            ("  namespace: ${ZONE}", "ZONE", "metadata.namespace"),
            ("data:\n  ${ZONE}: a", "ZONE", "the name of a field"),
            ("data:\n  a: ${ZONE:=us}", "ZONE", "has a default"),
            ("data:\n  a: ${ZONE-us}", "ZONE", "has a default"),
        ] {
            let error = substituted(fields, &[key]).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn cluster_values_override_helm_values_as_strings() {
        let chart = [
            ("Chart.yaml", "{apiVersion: v2, name: a, version: 1.0.0}"),
            ("values.yaml", "cloud: {id: none}"),
            (
                "templates/a.yaml",
                "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\ndata: {{ toJson .Values.cloud }}",
            ),
        ];
        let references = json!({"helm": [{"key": "ID", "parameter": "cloud.id"}]});
        assert_eq!(rendered(&chart, &references, false).unwrap()["data"], json!({"id": "0012"}));
        assert!(rendered(&[("a.yaml", POD)], &references, false).unwrap_err().contains("not rendered by Helm"));
    }

    #[test]
    fn cluster_values_choose_no_namespace_through_a_template() {
        let with = |namespace: &str| {
            let object = "apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: a-{{ .Values.zone }}\n  namespace: ";
            let template = format!("{object}{namespace}\n---\n{object}eu\n");
            let chart =
                [("Chart.yaml", "{apiVersion: v2, name: a, version: 1.0.0}"), ("templates/a.yaml", template.as_str())];
            rendered(&chart, &json!({"helm": [{"key": "ZONE", "parameter": "zone"}]}), false)
        };
        for namespace in ["{{ .Values.zone }}", "team-{{ trunc 1 .Values.zone }}"] {
            assert!(with(namespace).unwrap_err().contains("which a cluster may not choose"), "{namespace}");
        }
        with("monitoring").unwrap();
    }

    #[test]
    fn cluster_values_choose_no_image_of_an_export() {
        let with = |image: &str, is_air_gapped: bool| {
            rendered(&[("a.yaml", &POD.replace("IMAGE", image))], &json!({"substitute": ["ZONE"]}), is_air_gapped)
        };
        assert!(with("${ZONE}.example/web", true).unwrap_err().contains("depends on a cluster value"));
        with("${ZONE}.example/web", false).unwrap();
        with("prometheus", true).unwrap();
        let listed = "apiVersion: v1\nkind: Pod\nmetadata: {name: a, annotations: {windlass.io/images: '${ZONE}'}}";
        rendered(&[("a.yaml", listed)], &json!({"substitute": ["ZONE"]}), true).unwrap_err();
    }

    #[test]
    fn cluster_values_choose_no_image_through_a_template_function() {
        let with = |image: &str| {
            let pod = POD.replace("IMAGE", image);
            let chart = [
                ("Chart.yaml", "{apiVersion: v2, name: a, version: 1.0.0}"),
                ("values.schema.json", r#"{"properties": {"zone": {"enum": ["eu"]}}}"#),
                ("templates/a.yaml", pod.as_str()),
            ];
            rendered(&chart, &json!({"helm": [{"key": "ZONE", "parameter": "zone"}]}), true)
        };
        for image in ["{{ sha256sum .Values.zone }}", "{{ trunc 1 .Values.zone }}.example/web"] {
            assert!(with(image).unwrap_err().contains("depends on a cluster value"), "{image}");
        }
        with("web").unwrap();
    }
}
