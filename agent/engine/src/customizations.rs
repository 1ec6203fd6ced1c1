//! The resource settings from the `argocd-cm` ConfigMap: excluded kinds, ignored differences, known types, health scripts
//! and custom actions.
//!
//! They are parsed whenever the ConfigMap changes. An invalid key is reported as a condition, and the other keys still
//! apply.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use windlass_formats::{
    glob::{self, Dialect},
    json, yaml,
};
use windlass_model::{
    data_kinds::{DataKinds, STATELESS_KINDS_SETTING},
    manifest,
};

use crate::diff::KnownTypeFields;

/// The default value of `application.instanceLabelKey`.
const INSTANCE_LABEL: &str = "app.kubernetes.io/instance";
const PREFIX: &str = "resource.customizations";

/// The parsed resource settings from `argocd-cm`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Customizations {
    kinds: BTreeMap<String, KindSettings>,
    excluded: Vec<Filter>,
    /// The entries of `resource.inclusions`. If there are any, all other kinds are excluded.
    included: Vec<Filter>,
    instance_label: Option<String>,
    data_kinds: DataKinds,
    problems: Vec<String>,
    /// The error in `resource.exclusions` or `resource.inclusions`, because of which the excluded kinds are unknown.
    exclusion_error: Option<String>,
}

/// The customizations for the kinds that match one `group/Kind` pattern (`Kind` for the core group).
#[derive(Clone, Debug, Default, PartialEq)]
struct KindSettings {
    health: String,
    actions: Actions,
    ignored: Option<Value>,
    known_types: KnownTypeFields,
}

/// The user-defined resource actions for one kind.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Actions {
    /// The Lua script that lists the actions available for a resource.
    pub discovery: String,
    /// The Lua script of each action, by action name.
    pub scripts: BTreeMap<String, String>,
    /// Whether the kind's built-in actions are also available (`mergeBuiltinActions`).
    pub with_built_in: bool,
}

/// One entry of `resource.exclusions` or `resource.inclusions`. The hub sends only the entries that apply to this
/// cluster.
#[derive(Clone, Debug, PartialEq)]
struct Filter {
    groups: Vec<String>,
    kinds: Vec<String>,
}

impl Customizations {
    /// Parses the data of `argocd-cm`. An empty map gives the defaults.
    #[must_use]
    pub fn new(settings: &BTreeMap<String, String>) -> Self {
        let mut read = Self::default();
        for (key, text) in settings {
            let result = match key.as_str() {
                "resource.exclusions" => filters(text).map(|filters| read.excluded = filters),
                "resource.inclusions" => filters(text).map(|filters| read.included = filters),
                PREFIX => read.parse_combined_key(text),
                STATELESS_KINDS_SETTING => {
                    read.data_kinds = DataKinds::all_custom();
                    DataKinds::parse(text).map(|kinds| read.data_kinds = kinds).map_err(|error| error.to_string())
                }
                _ => match key.strip_prefix(PREFIX).and_then(|rest| rest.strip_prefix('.')) {
                    Some(rest) => read.parse_per_kind_key(rest, text),
                    None => Ok(()),
                },
            };
            if let Err(problem) = result {
                let problem = format!("argocd-cm, {key}: {problem}");
                if key.ends_with("clusions") {
                    read.exclusion_error.get_or_insert_with(|| problem.clone());
                }
                read.problems.push(problem);
            }
        }
        let method = settings.get("application.resourceTrackingMethod").map(|method| method.trim());
        if matches!(method, Some("label" | "annotation+label")) {
            let label =
                settings.get("application.instanceLabelKey").map(|key| key.trim()).filter(|key| !key.is_empty());
            read.instance_label = Some(label.unwrap_or(INSTANCE_LABEL).to_owned());
        }
        read
    }

    /// Returns one error message for each key that could not be parsed.
    #[must_use]
    pub fn problems(&self) -> &[String] {
        &self.problems
    }

    /// Returns the parse error of `resource.exclusions` or `resource.inclusions`, if any. Nothing may be applied in
    /// that case, because any kind might be excluded.
    #[must_use]
    pub fn exclusion_error(&self) -> Option<&str> {
        self.exclusion_error.as_deref()
    }

    /// Returns the kinds that may contain data.
    #[must_use]
    pub const fn data_kinds(&self) -> &DataKinds {
        &self.data_kinds
    }

    /// Returns whether a kind is excluded, so that its resources are neither applied nor watched.
    #[must_use]
    pub fn excludes(&self, group: &str, kind: &str) -> bool {
        let any = |filters: &[Filter]| filters.iter().any(|filter| filter.matches(group, kind));
        any(&self.excluded) || (!self.included.is_empty() && !any(&self.included))
    }

    /// Returns the key of the label that carries the Application name, if the tracking method uses a label. It is set
    /// in addition to Windlass's own tracking metadata.
    #[must_use]
    pub fn instance_label(&self) -> Option<&str> {
        self.instance_label.as_deref()
    }

    /// Returns the custom health script for an object. An exact match of the kind takes precedence over a wildcard.
    #[must_use]
    pub fn health_script(&self, object: &Value) -> Option<&str> {
        self.find(object, |settings| (!settings.health.is_empty()).then_some(settings.health.as_str()))
    }

    /// Returns the user-defined actions for the object's kind.
    #[must_use]
    pub fn actions(&self, object: &Value) -> Option<&Actions> {
        self.find(object, |settings| (!settings.actions.discovery.is_empty()).then_some(&settings.actions))
    }

    /// Returns the system-level `ignoreDifferences` entries, in the same format as in an Application.
    pub fn ignored(&self) -> impl Iterator<Item = &Value> {
        self.kinds.values().filter_map(|settings| settings.ignored.as_ref())
    }

    /// Returns the `knownTypeFields` of a kind. As in Argo CD, they replace the kind's default, and wildcards do not apply.
    #[must_use]
    pub fn known_types(&self, group: &str, kind: &str) -> KnownTypeFields {
        let configured = self.kinds.get(&name_of(group, kind)).map(|settings| &settings.known_types);
        configured.filter(|it| !it.is_empty()).cloned().unwrap_or_else(|| KnownTypeFields::default_of(group, kind))
    }

    fn find<'a, T>(&'a self, object: &Value, pick: impl Fn(&'a KindSettings) -> Option<T>) -> Option<T> {
        let name = name_of(manifest::group_version(object).0, manifest::kind(object));
        if let Some(found) = self.kinds.get(&name).and_then(&pick) {
            return Some(found);
        }
        let patterns = self.kinds.iter().filter(|(pattern, _)| pattern.contains(['*', '?', '[', '{']));
        let mut fitting = patterns.filter(|(pattern, _)| glob::matches(pattern, &name, Dialect::Text));
        fitting.find_map(|(_, settings)| pick(settings))
    }

    /// Parses the key `resource.customizations`: one YAML map for all kinds, whose keys may contain wildcards.
    fn parse_combined_key(&mut self, text: &str) -> Result<(), String> {
        let Value::Object(all) = value(text)? else {
            return Err("the setting must be a YAML map with one entry for each group/Kind".to_owned());
        };
        let mut result = Ok(());
        for (name, settings) in all {
            let of = |key: &str| json::text(&settings, &[key]).to_owned();
            let known = self.kinds.entry(name.clone()).or_default();
            known.health = of("health.lua");
            if !of("actions").is_empty() {
                known.actions = actions(&of("actions")).map_err(|problem| format!("{name}, actions: {problem}"))?;
            }
            if !of("ignoreDifferences").is_empty() {
                let ignored = ignored(&name, &of("ignoreDifferences"));
                known.ignored = Some(ignored.map_err(|problem| format!("{name}, ignoreDifferences: {problem}"))?);
            }
            if let Some(Err(problem)) = settings.get("knownTypeFields").map(|list| known.known_types.add(list)) {
                result = Err(format!("{name}, knownTypeFields: {problem}"));
            }
        }
        result
    }

    /// Parses a key of the form `resource.customizations.TYPE.GROUP_KIND`. `rest` is `TYPE.GROUP_KIND`.
    fn parse_per_kind_key(&mut self, rest: &str, text: &str) -> Result<(), String> {
        let Some((what, kind)) = rest.split_once('.') else {
            return Err("the argocd-cm key of a resource customization must end in .GROUP_KIND, or in .KIND for the \
                 core group"
                .to_owned());
        };
        let name = match (kind, kind.split('_').collect::<Vec<_>>().as_slice()) {
            ("all", _) => "*".to_owned(),
            (_, [group, kind]) => name_of(group, kind),
            (_, [kind]) if !kind.is_empty() => (*kind).to_owned(),
            _ => {
                return Err("the argocd-cm key of a resource customization must end in .GROUP_KIND, or in .KIND \
                 for the core group"
                    .to_owned());
            }
        };
        match what {
            "health" => text.clone_into(&mut self.kinds.entry(name).or_default().health),
            "actions" => self.kinds.entry(name).or_default().actions = actions(text)?,
            "ignoreDifferences" => {
                let ignored = ignored(&name, text)?;
                self.kinds.entry(name).or_default().ignored = Some(ignored);
            }
            "knownTypeFields" => {
                // This key replaces the kind's entry in the combined key.
                let known_types = &mut self.kinds.entry(name).or_default().known_types;
                *known_types = KnownTypeFields::default();
                known_types.add(&Value::from(text))?;
            }
            // These keys are accepted and ignored. Windlass reacts only to differences, so it does not need Argo CD's
            // tuning.
            "ignoreResourceUpdates" | "useOpenLibs" => {}
            other => {
                return Err(format!(
                    "unknown customization type {other:?}; expected health, actions, ignoreDifferences or knownTypeFields"
                ));
            }
        }
        Ok(())
    }
}

impl Filter {
    fn matches(&self, group: &str, kind: &str) -> bool {
        let fits = |patterns: &[String], text: &str| {
            patterns.is_empty() || patterns.iter().any(|pattern| glob::matches(pattern, text, Dialect::Text))
        };
        fits(&self.groups, group) && fits(&self.kinds, kind)
    }
}

/// Returns `group/Kind`, or only `Kind` for the core group, as Argo CD does.
fn name_of(group: &str, kind: &str) -> String {
    if group.is_empty() { kind.to_owned() } else { format!("{group}/{kind}") }
}

fn value(text: &str) -> Result<Value, String> {
    yaml::value(text).map_err(|error| error.to_string())
}

fn string_list(entry: &Value, key: &str) -> Vec<String> {
    let items = entry.get(key).and_then(Value::as_array).into_iter().flatten();
    items.filter_map(Value::as_str).map(str::to_owned).collect()
}

fn filters(text: &str) -> Result<Vec<Filter>, String> {
    match value(text)? {
        Value::Null => Ok(Vec::new()),
        Value::Array(entries) => Ok(entries
            .iter()
            .map(|entry| Filter { groups: string_list(entry, "apiGroups"), kinds: string_list(entry, "kinds") })
            .collect()),
        _ => Err("expected a YAML list of entries with the fields apiGroups, kinds and clusters".to_owned()),
    }
}

fn actions(text: &str) -> Result<Actions, String> {
    let value = value(text)?;
    let definitions = value.get("definitions").and_then(Value::as_array).into_iter().flatten();
    let script = |definition: &Value| {
        let of = |key: &str| json::text(definition, &[key]).to_owned();
        (of("name"), of("action.lua"))
    };
    let read = Actions {
        discovery: json::text(&value, &["discovery.lua"]).to_owned(),
        scripts: definitions.map(script).collect(),
        with_built_in: value.get("mergeBuiltinActions") == Some(&Value::Bool(true)),
    };
    if read.discovery.is_empty() {
        Err("a resource action customization needs the field discovery.lua".to_owned())
    } else {
        Ok(read)
    }
}

/// Parses an `ignoreDifferences` customization into an Application-style entry for the kinds that `name` matches.
fn ignored(name: &str, text: &str) -> Result<Value, String> {
    let value = value(text)?;
    if !value.is_object() {
        return Err("expected a YAML map with jsonPointers, jqPathExpressions or managedFieldsManagers".to_owned());
    }
    let (group, kind) = match name {
        "*" => ("*", "*"),
        _ => name.split_once('/').unwrap_or(("", name)),
    };
    let mut entry = json!({"group": group, "kind": kind});
    for key in ["jsonPointers", "jqPathExpressions", "managedFieldsManagers"] {
        json::set(&mut entry, &[key], json!(string_list(&value, key)));
    }
    Ok(entry)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(settings: &[(&str, &str)]) -> Customizations {
        let owned = settings.iter().map(|(key, text)| ((*key).to_owned(), (*text).to_owned()));
        Customizations::new(&owned.collect())
    }

    fn object(api_version: &str, kind: &str) -> Value {
        json!({"apiVersion": api_version, "kind": kind})
    }

    #[test]
    fn scripts_are_found_by_kind_then_by_pattern() {
        let read = read(&[
            ("resource.customizations.health.ConfigMap", "core"),
            ("resource.customizations.health.apps_Deployment", "exact"),
            ("resource.customizations", "\"*.crossplane.io/*\": {health.lua: wide}\napps/*: {health.lua: apps}"),
        ]);
        assert_eq!(read.problems(), [""; 0]);
        let script = |api_version: &str, kind: &str| read.health_script(&object(api_version, kind));
        assert_eq!(script("v1", "ConfigMap"), Some("core"));
        assert_eq!(script("apps/v1", "Deployment"), Some("exact"));
        assert_eq!(script("apps/v1", "DaemonSet"), Some("apps"));
        assert_eq!(script("aws.crossplane.io/v1", "Bucket"), Some("wide"));
        assert_eq!(script("v1", "Secret"), None);
    }

    #[test]
    fn exclusions_win_over_inclusions() {
        let read = read(&[
            ("resource.exclusions", "- {apiGroups: [\"\"], kinds: [Event]}\n- {apiGroups: [\"*.k8s.io\"]}"),
            ("resource.inclusions", "- {apiGroups: [\"\", apps]}"),
        ]);
        assert!(read.excludes("", "Event") && read.excludes("metrics.k8s.io", "NodeMetrics"));
        assert!(!read.excludes("", "Secret") && !read.excludes("apps", "Deployment"));
        assert!(read.excludes("batch", "Job"), "Job is not in resource.inclusions");
        assert!(!Customizations::default().excludes("", "Event"));
    }

    #[test]
    fn ignored_differences_name_their_kinds() {
        let read = read(&[
            ("resource.customizations.ignoreDifferences.all", "managedFieldsManagers: [controller]"),
            ("resource.customizations.ignoreDifferences.apps_Deployment", "jsonPointers: [/spec/replicas]"),
        ]);
        let kinds: Vec<_> =
            read.ignored().map(|entry| (json::text(entry, &["group"]), json::text(entry, &["kind"]))).collect();
        assert_eq!(kinds, [("*", "*"), ("apps", "Deployment")]);
    }

    #[test]
    fn invalid_keys_are_reported_and_valid_keys_still_apply() {
        let read = read(&[
            ("resource.exclusions", "- {kinds: [Event"),
            ("resource.customizations.health", "x"),
            ("resource.customizations.colour.ConfigMap", "x"),
            ("resource.customizations.actions.ConfigMap", "definitions: []"),
            ("resource.customizations.health.ConfigMap", "core"),
        ]);
        assert_eq!(read.problems().len(), 4, "{:?}", read.problems());
        assert!(read.problems().iter().all(|problem| problem.starts_with("argocd-cm, resource.")));
        assert!(read.health_script(&object("v1", "ConfigMap")).is_some());
        assert!(read.exclusion_error().is_some_and(|problem| problem.contains("resource.exclusions")));
    }

    #[test]
    fn label_tracking_methods_set_the_instance_label() {
        let method = |method: &str| read(&[("application.resourceTrackingMethod", method)]).instance_label;
        assert_eq!(method("annotation"), None);
        assert_eq!(method("annotation+label").as_deref(), Some(INSTANCE_LABEL));
        let own = read(&[
            ("application.resourceTrackingMethod", "label"),
            ("application.instanceLabelKey", "example.com/app"),
        ]);
        assert_eq!(own.instance_label(), Some("example.com/app"));
    }
}
