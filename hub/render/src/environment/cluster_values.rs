//! Puts the values of the destination cluster into a source's Helm values and manifests.
//!
//! A missing value fails the render. Substitution works on parsed strings, so a value cannot change the structure or
//! the type of a field.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use windlass_formats::json;
use windlass_model::{
    cluster_values::{HelmValueType, PublishedValues, ValueReferences},
    manifest,
    resource::ApplicationSource,
};

use crate::{
    detect::SourceType,
    error::{Problem, RenderError},
    helm::HelmValues,
};

pub(super) const FIELD: &str = "spec.source.clusterValues";
/// The number of unlisted variables that a warning names, so that it stays readable.
const UNLISTED_MAX: usize = 10;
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

    /// Adds the Helm values of a source to its other arguments.
    pub(crate) fn add_helm_arguments(
        &self,
        source: &ApplicationSource,
        values: &mut HelmValues,
    ) -> Result<(), Problem> {
        for reference in source.cluster_values.iter().flat_map(|references| &references.helm) {
            let (key, declared) = reference.key_and_type();
            let (value, prefix) = (self.get(key)?, format!("{}=", reference.parameter));
            let refuse = |rule: &str| {
                let message = format!("cannot use the cluster value {:?}, which is {value:?}: {rule}", reference.key);
                Err(Problem::field(message).in_field(format!("{FIELD}.helm")))
            };
            if declared != Some(HelmValueType::String) {
                // Helm applies these later than a typed argument.
                values.typed.retain(|it| !it.starts_with(&prefix));
                values.texts.retain(|it| !it.starts_with(&prefix));
            }
            let arguments = match (declared, value.parse::<Value>()) {
                (Some(HelmValueType::String), _) => &mut values.texts,
                (Some(HelmValueType::Boolean), Ok(Value::Bool(_))) => &mut values.typed,
                (Some(HelmValueType::Number), Ok(Value::Number(it))) if it.is_i64() => &mut values.typed,
                (Some(HelmValueType::Number), Ok(Value::Number(_))) if value.contains('.') => &mut values.json,
                (Some(HelmValueType::Boolean), _) => return refuse("it must be true or false"),
                (Some(HelmValueType::Number), _) => return refuse("it must be a number such as 3 or 0.5"),
                (None, _) => return refuse("the type must be string, boolean or number"),
            };
            arguments.push(prefix + &value.replace(',', r"\,"));
        }
        Ok(())
    }

    /// Replaces `${KEY}` in the strings of the manifests, which may grow by `bytes_max`. Returns a warning about other names.
    pub(crate) fn substitute(
        &self,
        source: &ApplicationSource,
        manifests: &mut [Value],
        bytes_max: usize,
    ) -> Result<Option<String>, Problem> {
        let Some(references) = source.cluster_values.as_ref().filter(|it| !it.substitute.is_empty()) else {
            return Ok(None);
        };
        let values = references.substitute.iter().map(|key| Ok((key.as_str(), self.get(key)?)));
        let mut substitution = Substitution {
            values: values.collect::<Result<_, Problem>>()?,
            room: bytes_max,
            unlisted: BTreeSet::new(),
        };
        for manifest in manifests {
            let title = format!("{} {}", manifest::kind(manifest), manifest::name(manifest));
            let fixed = FIXED_FIELDS.iter().try_for_each(|path| substitution.refuse(json::text(manifest, path)));
            let result = fixed.and_then(|()| substitution.apply(manifest));
            result
                .map_err(|error| Problem::field(format!("{title}: {error}")).in_field(format!("{FIELD}.substitute")))?;
        }
        let names = Vec::from_iter(substitution.unlisted).join(", ");
        Ok((!names.is_empty()).then(|| {
            format!(
                "{FIELD}.substitute does not list these variables, so they are deployed literally: {names}. List each \
                 cluster value, and write a script's variable as $NAME"
            )
        }))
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
    unlisted: BTreeSet<String>,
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
                None => {
                    let is_variable = !key.is_empty() && tail.starts_with('}') && !before.ends_with('$');
                    if is_variable && self.unlisted.len() < UNLISTED_MAX {
                        self.unlisted.insert(format!("${{{key}}}"));
                    }
                    result.push_str("${");
                }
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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{BuildEnvironment, Limits, MemoryTree, RenderedSource, Request, render};

    const POD: &str = "apiVersion: v1\nkind: Pod\nmetadata: {name: a}\nspec: {containers: [{image: 'IMAGE'}]}";

    fn rendered(files: &[(&str, &str)], references: &Value, is_air_gapped: bool) -> Result<Value, String> {
        rendered_source(files, references, is_air_gapped).map(|mut it| it.manifests.remove(0))
    }

    fn rendered_source(
        files: &[(&str, &str)],
        references: &Value,
        is_air_gapped: bool,
    ) -> Result<RenderedSource, String> {
        let mut tree = MemoryTree::default();
        for (path, text) in files {
            tree.insert(path, text.as_bytes());
        }
        let source = serde_json::from_value(json!({"repoURL": "r", "path": ".", "clusterValues": references})).unwrap();
        let published = PublishedValues::of_config_map(&json!({"data": {
            "ID": "0012", "ZONE": "eu", "BAD": "a b", "LIST": "a,b=c", "HOST": "*.example", "OFF": "false",
            "COUNT": "2000000", "SHARE": "0.5",
        }}));
        let cluster_values = ClusterValues { published, is_air_gapped };
        let environment = BuildEnvironment { app_name: "a".to_owned(), cluster_values, ..BuildEnvironment::default() };
        let request = Request { tree: &tree, source: &source, environment: &environment, limits: &Limits::default() };
        render(&request).map_err(|error| error.to_string())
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

    /// Renders a chart with a resource outside its namespace, and with the value `v`. The release must refuse it.
    fn chart_data(key: &str, data: &str) -> Result<Value, String> {
        let template = format!("apiVersion: v1\nkind: A\nmetadata: {{name: a, namespace: kube-system}}\ndata: {data}");
        let chart = [("Chart.yaml", "{apiVersion: v2, name: a, version: 1.0.0}"), ("templates/a.yaml", &template)];
        let references = json!({"helm": [{"key": "ZONE", "parameter": "v"}, {"key": key, "parameter": "v"}]});
        rendered(&chart, &references, false).map(|mut it| it["data"].take())
    }

    const VALIDATION: &str = "{{ if ne .Values.v `eu` }}{{ fail `no zone` }}{{ end }}ok";

    #[test]
    fn cluster_values_have_types_commas_and_validations() {
        for (key, data, expected) in [
            ("LIST", "{{ toJson .Values }}", json!({"v": "a,b=c"})),
            ("HOST", "{ {{ quote .Values.v }}: [{{ quote .Values.v }}] }", json!({"*.example": ["*.example"]})),
            ("OFF:boolean", "{{ if .Values.v }}1{{ else }}0{{ end }}", json!(0)),
            ("COUNT:number", "{{ kindOf .Values.v }} {{ .Values.v }}", json!("int64 2000000")),
            ("SHARE:number", "{{ toJson .Values.v }}", json!(0.5)),
            ("ZONE", VALIDATION, json!("ok")),
            ("ZONE", "{{ get (dict `eu` `ok`) .Values.v | required `no zone` }}", json!("ok")),
        ] {
            assert_eq!(chart_data(key, data), Ok(expected), "{key}");
        }
        assert_eq!(substituted("data: ['${LIST}']", &["LIST"]).unwrap()["data"], json!(["a,b=c"]));
    }

    #[test]
    fn cluster_values_keep_their_type_and_the_structure() {
        for (key, data, expected) in [
            ("LIST", "[{{ .Values.v }}]", "LIST changes the structure"),
            ("LIST", "{a: {{ .Values.v }} }", "LIST changes the structure"),
            ("ZONE:boolean", "a", "true or false"),
            ("ID:number", "a", "must be a number"),
            ("ID:int", "a", "the type must be"),
            ("ID", VALIDATION, "no zone"),
        ] {
            let error = chart_data(key, data).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn cluster_values_that_are_not_listed_get_a_warning() {
        let warnings = |text: &str| {
            let (pod, references) = (POD.replace("IMAGE", text), json!({"substitute": ["ID"]}));
            rendered_source(&[("a.yaml", &pod)], &references, false).unwrap().warnings.concat()
        };
        assert!(warnings("${ID} ${ZONE} ${ZONE}").contains("literally: ${ZONE}. "));
        assert_eq!(warnings("${ID} $${ID} $HOME ${A:-b}"), "");
    }
}
