//! Generates the reference for the `windlass.io` kinds from their schemas.

use std::collections::VecDeque;

use windlass_model::{
    resource::{KINDS, KindInfo},
    schema::{self, Schema, SchemaKind},
};

use super::table;

/// The prefix of the definition names of Windlass's own types.
const PREFIX: &str = "io.windlass.v1alpha1.";

/// The fields that every Kubernetes object has, which the page omits.
const STANDARD_FIELDS: [&str; 3] = ["apiVersion", "kind", "metadata"];

const INTRODUCTION: &str = "This page lists the fields of the kinds that Windlass adds to Argo CD's. Each kind also has the \
    standard fields `apiVersion`, `kind` and `metadata`. To read the same descriptions in a terminal, run for example \
    `kubectl --context windlass explain rolloutpolicy.spec`.\n\nFor Applications, ApplicationSets and AppProjects, see \
    [Argo CD compatibility](argo-cd-compatibility.md).";

/// Returns the headings, paragraphs and tables of the page.
pub(super) fn blocks() -> Vec<String> {
    let mut blocks = vec!["# Kinds".to_owned(), INTRODUCTION.to_owned()];
    let mut documented = Vec::new();
    for info in KINDS.iter().filter(|info| info.group == "windlass.io") {
        let root = schema::of(info.kind);
        blocks.extend([format!("## {}", info.name), escape(root.description()), api_summary(info)]);
        let fields = flatten("", root);
        blocks.push(field_table(&fields));
        let mut pending: VecDeque<_> = fields.iter().filter_map(|field| own_type(field.schema)).collect();
        while let Some((name, definition)) = pending.pop_front() {
            if documented.contains(&name) {
                continue;
            }
            documented.push(name);
            let (defaults, fields): (Vec<_>, Vec<_>) =
                flatten("", definition).into_iter().partition(|field| is_step_default(definition, &field.path));
            blocks.extend([format!("### {name}"), escape(definition.type_description()), field_table(&fields)]);
            blocks.extend(step_defaults(&defaults));
            pending.extend(fields.iter().filter_map(|field| own_type(field.schema)));
        }
    }
    blocks
}

/// Returns whether the field `name` of `definition` is the default for the same field of its `steps`.
fn is_step_default(definition: &Schema, name: &str) -> bool {
    let step = definition.field("steps").and_then(own_type);
    step.is_some_and(|(_, step)| step.field(name).is_some())
}

/// Returns a sentence that lists a policy's defaults, which the table of its steps describes.
fn step_defaults(defaults: &[SchemaField<'_>]) -> Option<String> {
    let names: Vec<String> = defaults.iter().map(|field| format!("`{}`", field.path)).collect();
    (!names.is_empty()).then(|| format!("It can set a default for these fields of a step: {}.", names.join(", ")))
}

fn api_summary(info: &KindInfo) -> String {
    let scope = if info.namespaced { "namespaced" } else { "cluster-scoped" };
    let names: Vec<String> = [info.plural].iter().chain(info.short).map(|name| format!("`{name}`")).collect();
    format!("The kind is {scope}, in the API version `{}`. Resource name: {}.", info.api_version(), names.join(" or "))
}

/// One row of a field table.
struct SchemaField<'a> {
    path: String,
    schema: &'a Schema,
    is_required: bool,
}

/// Returns the fields of an object, followed in each case by the fields of inline objects. Named types get their own
/// table.
fn flatten<'a>(prefix: &str, object: &'a Schema) -> Vec<SchemaField<'a>> {
    let mut fields = Vec::new();
    let is_kind = object.field("apiVersion").is_some();
    for (name, schema) in object.fields().filter(|(name, _)| !(is_kind && STANDARD_FIELDS.contains(name))) {
        let path = format!("{prefix}{name}");
        let nested = if schema.name().is_none() { flatten(&format!("{path}."), schema) } else { Vec::new() };
        fields.push(SchemaField { path, schema, is_required: object.required().iter().any(|it| it == name) });
        fields.extend(nested);
    }
    fields
}

/// Returns the name and definition of the Windlass type of a field, or of its items if the field is a list.
fn own_type(field: &Schema) -> Option<(&str, &Schema)> {
    let definition = field.items().unwrap_or(field);
    Some((definition.name()?.strip_prefix(PREFIX)?, definition))
}

fn field_table(fields: &[SchemaField<'_>]) -> String {
    table(["field", "type", "default", "description"], fields.iter().map(row))
}

/// Returns the cells of a field.
///
/// The hub sets most defaults in code, so the schemas state them only in the description. A sentence that begins with
/// "Defaults to" is therefore moved to its column. For a field of a step, the column has the value that applies if the
/// policy sets none.
fn row(field: &SchemaField<'_>) -> [String; 4] {
    let mut default = field.schema.default().map(|value| format!("`{value}`")).unwrap_or_default();
    let mut description = Vec::new();
    for sentence in field.schema.description().split_inclusive(". ").map(str::trim) {
        let clause = sentence.trim_end_matches('.');
        if let Some(value) = clause.strip_prefix("Defaults to ") {
            let policy_default = format!("spec.{}, or to ", field.path);
            let value =
                value.strip_prefix(&policy_default).map_or(value, |it| it.trim_end_matches(" if that is not set"));
            default = escape(value);
        } else {
            description.push(escape(sentence));
        }
    }
    if field.is_required && !description.iter().any(|sentence| sentence.starts_with("Required")) {
        description.push("Required.".to_owned());
    }
    [format!("`{}`", field.path), type_name(field.schema), default, description.join(" ")]
}

fn type_name(schema: &Schema) -> String {
    if let Some(items) = schema.items() {
        return format!("list of {}", type_name(items));
    }
    if let Some((name, _)) = own_type(schema) {
        return format!("[{name}](#{})", name.to_lowercase());
    }
    let values: Vec<String> =
        schema.enumeration().iter().filter_map(|value| value.as_str()).map(|value| format!("`{value}`")).collect();
    match (schema.kind(), schema.name()) {
        _ if !values.is_empty() => values.join(", "),
        (SchemaKind::IntOrString, _) => "integer or string".to_owned(),
        (_, Some(name)) => name.rsplit('.').next().unwrap_or(name).to_owned(),
        _ if schema.format() == "date-time" => "timestamp".to_owned(),
        (kind, None) => kind.as_str().unwrap_or("any").to_owned(),
    }
}

/// Escapes the characters of a description that Markdown would interpret as emphasis or HTML.
fn escape(text: &str) -> String {
    text.replace('*', "\\*").replace('<', "\\<")
}

#[test]
fn rows_show_the_type_requirement_and_default() {
    let page = blocks().join("\n");
    for expected in [
        "\n## RolloutPolicy\n",
        "\n### StepWindow\n",
        "| `steps` | list of [RolloutPolicyStep](#rolloutpolicystep) |  |",
        "| `deadline` | string | 10m |",
        "| `spec.mode` | `Manage`, `Observe` | Manage |",
        "\nIt can set a default for these fields of a step: `approval`, `checks`,",
        "| `name` | string |  | Name of the check. Required, and unique",
        "| `status.finishedAt` | timestamp |",
    ] {
        assert!(page.contains(expected), "{expected:?} is missing in:\n{page}");
    }
    assert_eq!(page.matches("### NamespacedName").count(), 1);
    assert!(!page.contains("| `metadata` |"));
}
