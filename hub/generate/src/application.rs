//! Renders and validates one Application from a template and one parameter set.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};
use windlass_formats::{json, strategic, suggest, yaml};
use windlass_model::{
    application::DEFAULT_PROJECT,
    ids::{Digest, NamespacedName},
    resource::{ApplicationSetSpec, ApplicationSpec, Kind, RESOURCES_FINALIZER, parse},
    schema::prune::{OBJECT_BYTES_MAX, Scope, prune, suggest_field},
};

use super::{
    Engine, GO_YAML, GenerateCause, GenerateLimits, GeneratedApplication,
    engine::{Template, is_zero},
    names::check_name,
};

/// Merges a generator's template over the ApplicationSet's template, as Argo CD does with `mergo.Merge`.
///
/// Fields that the generator omits or leaves empty come from the ApplicationSet. Maps are merged, but lists are not.
pub(super) fn merge_templates(generator: Option<&Value>, set: &Value) -> Value {
    let Some(generator) = generator else { return set.clone() };
    let mut merged = generator.clone();
    fill(&mut merged, set);
    merged
}

/// Fills the missing and empty fields of `target` from `from`. The API's nesting limit bounds the recursion.
fn fill(target: &mut Value, from: &Value) {
    if let (Value::Object(target), Value::Object(from)) = (&mut *target, from) {
        for (key, value) in from {
            match target.get_mut(key) {
                Some(place) => fill(place, value),
                None => {
                    target.insert(key.clone(), value.clone());
                }
            }
        }
    } else if is_zero(target) {
        *target = from.clone();
    }
}

/// The inputs for rendering Applications that are the same for a whole ApplicationSet.
pub(super) struct ApplicationRenderer<'a> {
    pub(super) set: &'a NamespacedName,
    pub(super) spec: &'a ApplicationSetSpec,
    pub(super) engine: &'a Engine,
    pub(super) limits: &'a GenerateLimits,
}

impl ApplicationRenderer<'_> {
    /// Renders the template and `templatePatch` with `params`, and validates the resulting Application.
    pub(super) fn application(
        &self,
        template: &Template,
        params: &Map<String, Value>,
        digest: Digest,
    ) -> Result<GeneratedApplication, GenerateCause> {
        let mut rendered = template.render(params, digest, &self.limits.template)?;
        let preserve = self.spec.sync_policy.as_ref().is_some_and(|policy| policy.preserve_resources_on_deletion);
        let finalizers = json::at(&rendered, &["metadata", "finalizers"]).is_some_and(|list| !is_zero(list));
        if !finalizers && !preserve {
            json::set(&mut rendered, &["metadata", "finalizers"], json!([RESOURCES_FINALIZER]));
        }
        let warnings = match &self.spec.template_patch {
            Some(patch) => self.patch(patch, params, &mut rendered)?,
            None => Vec::new(),
        };
        let application = self.read(rendered, warnings)?;
        let bytes = application.stored_bytes();
        if bytes > OBJECT_BYTES_MAX {
            let message = format!(
                "the Application has {bytes} bytes, which exceeds the limit of {OBJECT_BYTES_MAX} for one object"
            );
            return Err(Reader { name: &application.name }.error("spec", message));
        }
        Ok(application)
    }

    /// Confines an error of the template to the Application of `params`, provided that `name_template` gives its name.
    pub(super) fn confine(
        &self,
        cause: GenerateCause,
        name_template: &str,
        params: &Map<String, Value>,
    ) -> GenerateCause {
        if !matches!(cause, GenerateCause::Template(_) | GenerateCause::Patch { .. }) {
            return cause;
        }
        // With a wrong name, the existing Application would count as dropped.
        let may_rename =
            self.spec.template_patch.as_ref().is_some_and(|patch| patch.contains("metadata") && patch.contains("name"));
        let name = self.engine.render_text(name_template, params, &self.limits.template).ok();
        let name = name.filter(|name| !may_rename && check_name(name).is_ok());
        let cluster = params.get("name").and_then(Value::as_str).filter(|_| params.contains_key("server"));
        GenerateCause::of_parameters(name, cluster.map(str::to_owned), cause)
    }

    /// Renders `templatePatch` and merges it into `application`, without changing `spec.project`. Returns any YAML
    /// warnings.
    fn patch(
        &self,
        patch: &str,
        params: &Map<String, Value>,
        application: &mut Value,
    ) -> Result<Vec<String>, GenerateCause> {
        let name = json::text(application, &["metadata", "name"]).to_owned();
        let bad = |message: String| GenerateCause::Patch { application: name.clone(), message };
        let text =
            self.engine.render_text(patch, params, &self.limits.template).map_err(|error| bad(error.to_string()))?;
        let read = yaml::first_value(text.as_bytes(), &GO_YAML).map_err(|error| bad(error.to_string()))?;
        let warnings = read.warnings.iter().map(|one| format!("templatePatch: line {}: {}", one.line, one.message));
        let (patch, warnings) = (read.value, warnings.collect());
        if patch.is_null() {
            return Ok(warnings);
        }
        if !patch.is_object() {
            return Err(bad("the ApplicationSet's templatePatch must be a YAML map".to_owned()));
        }
        let project = json::at(application, &["spec", "project"]).cloned();
        strategic::merge(application, &patch).map_err(|error| bad(error.to_string()))?;
        match project {
            Some(project) => json::set(application, &["spec", "project"], project),
            None => drop(json::remove(application, &["spec", "project"])),
        }
        Ok(warnings)
    }

    fn read(&self, mut rendered: Value, mut warnings: Vec<String>) -> Result<GeneratedApplication, GenerateCause> {
        let set = self.set;
        let name = json::text(&rendered, &["metadata", "name"]).to_owned();
        let reader = Reader { name: &name };
        check_name(&name).map_err(|message| reader.error("metadata.name", message))?;

        warnings.extend(reader.unknown(&rendered, "", &["metadata", "spec"]));
        let known = ["name", "namespace", "labels", "annotations", "finalizers"];
        warnings.extend(reader.unknown(rendered.get("metadata").unwrap_or(&Value::Null), "metadata.", &known));
        let namespace = json::text(&rendered, &["metadata", "namespace"]);
        if !namespace.is_empty() && namespace != set.namespace {
            let set_namespace = &set.namespace;
            warnings.push(format!(
                "metadata.namespace: {namespace} is ignored, because Applications are created in the \
                 ApplicationSet's namespace {set_namespace}"
            ));
        }
        let finalizers = reader.texts(&rendered, "finalizers")?;
        let labels = reader.map(&rendered, "labels")?;
        let annotations = reader.map(&rendered, "annotations")?;

        let spec = rendered.get_mut("spec").map(Value::take).unwrap_or_default();
        // Drop unknown fields, as the API server would.
        let mut application = json!({ "spec": spec });
        let unknown = prune(Kind::Application, Scope::Main, &mut application);
        warnings.extend(unknown.iter().map(|path| {
            format!("unknown field \"{path}\" is ignored{}", suggest::hint(suggest_field(Kind::Application, path)))
        }));
        let spec = application.get_mut("spec").map(Value::take).unwrap_or_default();
        let project = reader.check_spec(&spec, &mut warnings)?;
        Ok(GeneratedApplication {
            namespace: set.namespace.clone(),
            labels,
            annotations,
            finalizers,
            spec,
            project,
            warnings,
            name,
            made_of: Digest([0; 32]),
            source_cluster: None,
        })
    }
}

/// Reads fields of a rendered Application, and returns errors that name the Application and the field.
struct Reader<'a> {
    name: &'a str,
}

impl Reader<'_> {
    fn error(&self, field: impl Into<String>, message: impl Into<String>) -> GenerateCause {
        GenerateCause::Field {
            application: self.name.to_owned(),
            field: format!("template.{}", field.into()),
            message: message.into(),
        }
    }

    /// Returns a warning for each key of `value` that is not in `known`.
    fn unknown(&self, value: &Value, prefix: &str, known: &[&str]) -> Vec<String> {
        let keys = value.as_object().into_iter().flat_map(Map::keys);
        let unknown = keys.filter(|key| !known.contains(&key.as_str()));
        let hint = |key: &str| suggest::hint(suggest::closest(key, known.iter().copied()));
        unknown.map(|key| format!("unknown field \"{prefix}{key}\" is ignored{}", hint(key))).collect()
    }

    fn map(&self, rendered: &Value, field: &str) -> Result<BTreeMap<String, String>, GenerateCause> {
        let entries = match json::at(rendered, &["metadata", field]) {
            None | Some(Value::Null) => return Ok(BTreeMap::new()),
            Some(Value::Object(entries)) => entries,
            Some(_) => return Err(self.error(format!("metadata.{field}"), "the field must be a map of strings")),
        };
        let text = |(key, value): (&String, &Value)| match value {
            Value::String(text) => Ok((key.clone(), text.clone())),
            other => Err(self
                .error(format!("metadata.{field}.{key}"), format!("must be a string, not {other}: put it in quotes"))),
        };
        entries.iter().map(text).collect()
    }

    fn texts(&self, rendered: &Value, field: &str) -> Result<Vec<String>, GenerateCause> {
        let items = match json::at(rendered, &["metadata", field]) {
            None | Some(Value::Null) => return Ok(Vec::new()),
            Some(Value::Array(items)) => items,
            Some(_) => return Err(self.error(format!("metadata.{field}"), "the field must be a list of strings")),
        };
        let text = |item: &Value| match item {
            Value::String(text) => Ok(text.clone()),
            _ => Err(self.error(format!("metadata.{field}"), "the field must be a list of strings")),
        };
        items.iter().map(text).collect()
    }

    /// Checks the fields that Argo CD's schema requires, and returns the project name.
    fn check_spec(&self, spec: &Value, warnings: &mut Vec<String>) -> Result<String, GenerateCause> {
        let required = |field: &str| self.error(field, "Required value");
        if !spec.is_object() {
            return Err(required("spec"));
        }
        if !spec.get("destination").is_some_and(Value::is_object) {
            return Err(required("spec.destination"));
        }
        let parsed = parse::<ApplicationSpec>("spec", spec).map_err(|error| self.error(error.path, error.message))?;
        if parsed.value.project.is_empty() {
            warnings.push(format!("spec.project is missing: project {DEFAULT_PROJECT} is used"));
            return Ok(DEFAULT_PROJECT.to_owned());
        }
        Ok(parsed.value.project)
    }
}
