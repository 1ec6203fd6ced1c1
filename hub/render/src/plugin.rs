//! The two pure halves of rendering with a config management plugin: the call to make, and the reading of its output.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Value, json};
use windlass_formats::yaml;
use windlass_model::resource::ApplicationSource;

use crate::{
    detect::{self, SourceType},
    directory,
    environment::{self, RecordedEnvironment},
    error::{Problem, ProblemKind, RenderError},
    path,
    reader::Reader,
    request::{Request, check_root},
};

/// The name of a plugin's output in error messages.
const OUTPUT: &str = "the plugin's output";
const APPLICATION_VARIABLES: [&str; 9] = [
    "ARGOCD_APP_NAME",
    "ARGOCD_APP_NAMESPACE",
    "ARGOCD_APP_PROJECT_NAME",
    "ARGOCD_APP_REVISION",
    "ARGOCD_APP_REVISION_SHORT",
    "ARGOCD_APP_REVISION_SHORT_8",
    "ARGOCD_APP_SOURCE_PATH",
    "ARGOCD_APP_SOURCE_REPO_URL",
    "ARGOCD_APP_SOURCE_TARGET_REVISION",
];

/// The request with which a plugin renders one source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PluginCall {
    /// Whether the source has a `plugin` block. Otherwise a plugin renders it only if the plugin's discovery matches.
    pub is_required: bool,
    /// The name of the plugin. It is empty if discovery selects the plugin.
    pub name: String,
    /// The source's directory, relative to the root of the tree.
    pub directory: String,
    /// The environment variables of the plugin's commands. A later value overrides an earlier one.
    pub variables: Vec<(String, String)>,
}

/// The `plugin` block of a source.
#[derive(Default, Deserialize)]
#[serde(default)]
struct PluginSource {
    name: Option<String>,
    env: Option<Vec<Variable>>,
    parameters: Option<Vec<Parameter>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Variable {
    name: String,
    value: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Parameter {
    name: String,
    string: Option<String>,
    array: Option<Vec<String>>,
    map: Option<BTreeMap<String, String>>,
}

/// Returns the call with which a plugin would render a source, or `None` if the source selects another tool.
///
/// # Errors
/// The source's path, override files or `plugin` block are invalid.
pub fn plugin_call(request: &Request<'_>) -> Result<Option<PluginCall>, RenderError> {
    let (mut reader, environment) =
        (Reader::new(request.tree, request.limits), &RecordedEnvironment::new(request.environment));
    let directory = path::join("", request.source.path.trim_matches('/'))
        .map_err(|problem| problem.in_field("spec.source.path"))?;
    check_root(&mut reader, &directory)?;
    let source = detect::normalized(request.source, environment);
    let source = detect::overridden(&mut reader, &directory, &source, environment)?;
    let is_required = detect::source_type(&mut reader, &directory, &source)? == SourceType::Plugin;
    if !is_required && (source.helm.is_some() || source.kustomize.is_some() || source.directory.is_some()) {
        return Ok(None);
    }
    let plugin = source.plugin.as_ref().map(|plugin| serde_json::from_value::<PluginSource>(plugin.0.clone()));
    let plugin =
        plugin.transpose().map_err(|error| Problem::field(error.to_string()).in_field("spec.source.plugin"))?;
    let variables = variables(environment, &source, plugin.as_ref());
    let name = plugin.and_then(|plugin| plugin.name).unwrap_or_default();
    Ok(Some(PluginCall { is_required, name, directory, variables }))
}

/// Returns the value of `KUBE_API_VERSIONS`. It omits custom kinds if no process could be started with them.
fn api_versions_variable(names: &[String]) -> String {
    /// Linux limits one variable, with its name, to 128 KiB.
    const VARIABLE_BYTES_MAX: usize = 127 * 1024;

    let fits = names.iter().map(|name| name.len() + 1).sum::<usize>() <= VARIABLE_BYTES_MAX;
    let kept = names.iter().filter(|name| fits || !windlass_model::cluster_apis::is_custom_kind(name));
    kept.map(String::as_str).collect::<Vec<_>>().join(",")
}

fn variables(
    environment: &RecordedEnvironment<'_>,
    source: &ApplicationSource,
    plugin: Option<&PluginSource>,
) -> Vec<(String, String)> {
    let standard = APPLICATION_VARIABLES.iter().map(|name| ((*name).to_owned(), environment.variable(name, source)));
    let mut standard: BTreeMap<String, String> = standard.filter(|(_, value)| !value.is_empty()).collect();
    standard.insert("KUBE_VERSION".to_owned(), environment.chart_kube_version(""));
    standard.insert("KUBE_API_VERSIONS".to_owned(), api_versions_variable(environment.api_versions()));
    let mut all: Vec<(String, String)> = standard.clone().into_iter().collect();
    let Some(plugin) = plugin else { return all };
    for Variable { name, value } in plugin.env.iter().flatten() {
        let value = environment::expand_with(value, |name| standard.get(name).cloned().unwrap_or_default());
        all.push((format!("ARGOCD_ENV_{name}"), value));
    }
    let parameters = plugin.parameters.as_deref().unwrap_or_default();
    // Go encodes an absent list as `null`.
    let listed = (!parameters.is_empty()).then(|| parameters.iter().map(Parameter::to_json).collect::<Vec<_>>());
    all.push(("ARGOCD_APP_PARAMETERS".to_owned(), json!(listed).to_string()));
    for Parameter { name, string, array, map } in parameters {
        let base = format!("PARAM_{}", variable_name(name));
        all.extend(string.iter().map(|value| (base.clone(), value.clone())));
        all.extend(map.iter().flatten().map(|(key, value)| (format!("{base}_{}", variable_name(key)), value.clone())));
        all.extend(array.iter().flatten().enumerate().map(|(index, value)| (format!("{base}_{index}"), value.clone())));
    }
    all
}

impl Parameter {
    fn to_json(&self) -> Value {
        let fields = [
            ("array", json!(self.array)),
            ("map", json!(self.map)),
            ("name", json!(self.name)),
            ("string", json!(self.string)),
        ];
        let present = fields.into_iter().filter(|(_, value)| !value.is_null());
        Value::Object(present.map(|(key, value)| (key.to_owned(), value)).collect())
    }
}

fn variable_name(name: &str) -> String {
    name.chars().map(|letter| if letter.is_ascii_alphanumeric() { letter.to_ascii_uppercase() } else { '_' }).collect()
}

/// Reads the documents that a plugin returned. Errors never quote a document, which may contain a secret.
pub(crate) fn manifests(output: &[String]) -> Result<Vec<Value>, RenderError> {
    let mut manifests = Vec::new();
    for (number, text) in (1_u32..).zip(output) {
        let documents = match serde_json::from_str::<Value>(text) {
            Ok(value) => vec![value],
            Err(_) => {
                let invalid = Problem::new(ProblemKind::Syntax, "the document is neither JSON nor YAML");
                let parsed = yaml::values(text.as_bytes(), &yaml::Options::default());
                let parsed = parsed.map_err(|_| invalid.in_file(OUTPUT).at_line(number))?;
                parsed.into_iter().map(|document| document.value).collect()
            }
        };
        for document in documents.into_iter().filter(|it| !directory::is_dropped_list(it)) {
            directory::flatten(document, OUTPUT, number, &mut manifests)?;
        }
    }
    Ok(manifests)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{BuildEnvironment, ClusterCapabilities, Limits, MemoryTree, RenderedSource, render};

    fn with_request<T>(source: Value, output: Option<&str>, run: impl FnOnce(&Request<'_>) -> T) -> T {
        let tree = MemoryTree::new([("app/Chart.yaml", ""), ("other/.argocd-source.yaml", "plugin: {name: cue}")]);
        let environment = BuildEnvironment {
            app_name: "shop".to_owned(),
            capabilities: ClusterCapabilities::new("v1.31.4-eks", &[]),
            plugin_output: output.map(|output| vec![output.to_owned()].into()),
            ..BuildEnvironment::default()
        };
        let source = serde_json::from_value(source).unwrap();
        run(&Request { tree: &tree, source: &source, environment: &environment, limits: &Limits::default() })
    }

    fn call(source: Value) -> Option<PluginCall> {
        with_request(source, None, plugin_call).unwrap()
    }

    fn read(output: &str) -> Result<RenderedSource, RenderError> {
        with_request(json!({"repoURL": "r", "path": "app"}), Some(output), render)
    }

    #[test]
    fn only_a_source_without_another_tool_can_use_a_plugin() {
        assert_eq!(call(json!({"repoURL": "r", "path": "app", "helm": {"releaseName": "a"}})), None);
        assert!(!call(json!({"repoURL": "r", "path": "app"})).unwrap().is_required);
        assert!(call(json!({"repoURL": "r", "path": "app", "plugin": {}})).unwrap().is_required);
        assert_eq!(call(json!({"repoURL": "r", "path": "other"})).unwrap().name, "cue");
    }

    #[test]
    fn variables_and_parameters_have_the_names_of_argo_cd() {
        let plugin = json!({
            "env": [{"name": "A", "value": "$ARGOCD_APP_NAME on ${KUBE_VERSION} $$HOME $HOME"}],
            "parameters": [{"name": "a-b", "string": "", "array": ["x"]}, {"name": "m", "map": {"k.1": "v"}}],
        });
        let variables = call(json!({"repoURL": "r", "path": "app", "plugin": plugin})).unwrap().variables;
        for (name, value) in [
            ("ARGOCD_ENV_A", "shop on 1.31.4 $HOME "),
            ("ARGOCD_APP_SOURCE_PATH", "app"),
            ("ARGOCD_APP_PARAMETERS", r#"[{"array":["x"],"name":"a-b","string":""},{"map":{"k.1":"v"},"name":"m"}]"#),
            ("PARAM_A_B", ""),
            ("PARAM_A_B_0", "x"),
            ("PARAM_M_K_1", "v"),
        ] {
            assert!(variables.contains(&(name.to_owned(), value.to_owned())), "{name} in {variables:?}");
        }
    }

    #[test]
    fn output_must_consist_of_manifests() {
        let list =
            r#"{"apiVersion":"v1","kind":"List","items":[{"apiVersion":"v1","kind":"A","metadata":{"name":"a"}}]}"#;
        let rendered = read(list).unwrap();
        assert_eq!((rendered.source_type, rendered.manifests.len()), (SourceType::Plugin, 1));
        for garbage in [r#"{"password":"hunter2"}"#, "\"hunter2\"", "{hunter2"] {
            let error = read(garbage).unwrap_err().to_string();
            assert!(error.contains(OUTPUT) && !error.contains("hunter2"), "{error}");
        }
    }

    proptest! {
        #[test]
        fn arbitrary_output_never_becomes_a_manifest(output in "[ -~\n]{0,40}") {
            prop_assert!(!read(&output).is_ok_and(|rendered| !rendered.manifests.is_empty()));
        }
    }
}
