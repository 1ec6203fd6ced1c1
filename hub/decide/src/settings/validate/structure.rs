//! Validates an object against the schema of its kind, with Kubernetes' error messages.
//!
//! As for a custom resource, a null field is treated as absent. The recursion is bounded by the depth of the schema,
//! not by that of the object.

use std::{collections::BTreeSet, sync::LazyLock};

use regex::Regex;
use serde_json::{Map, Value};
use windlass_model::{
    resource::FieldError,
    schema::{ListType, Schema, SchemaKind, prune::field_path},
};

/// The number of errors after which validation of an object stops.
const ERRORS_MAX: usize = 100;

/// Validates the `value` at `path` against `schema`, and appends the problems to `errors`.
pub(super) fn check(schema: &Schema, value: &Value, path: &str, errors: &mut Vec<FieldError>) {
    if errors.len() >= ERRORS_MAX || !has_type(schema, value, path, errors) {
        return;
    }
    let allowed = schema.enumeration();
    if !allowed.is_empty() && !allowed.contains(value) {
        let all: Vec<String> = allowed.iter().map(Value::to_string).collect();
        errors.push(FieldError::new(path, format!("Unsupported value: {value}: supported values: {}", all.join(", "))));
    }
    match value {
        Value::String(text) => check_text(schema, text, path, errors),
        Value::Array(list) => check_list(schema, list, path, errors),
        Value::Object(map) => check_map(schema, map, path, errors),
        _ => {}
    }
}

fn has_type(schema: &Schema, value: &Value, path: &str, errors: &mut Vec<FieldError>) -> bool {
    let found = type_of(value);
    let expected = match (schema.kind(), found) {
        (SchemaKind::Any, _) | (SchemaKind::IntOrString, "integer" | "string") | (SchemaKind::Number, "integer") => {
            return true;
        }
        (SchemaKind::IntOrString, _) => "integer,string",
        (kind, _) => kind.as_str().unwrap_or_default(),
    };
    if expected != found {
        let message = format!("Invalid value: \"{found}\": {path} in body must be of type {expected}: \"{found}\"");
        errors.push(FieldError::new(path, message));
    }
    expected == found
}

fn type_of(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_f64() => "number",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

fn check_text(schema: &Schema, text: &str, path: &str, errors: &mut Vec<FieldError>) {
    let length = text.chars().count();
    let bounds = schema.length();
    if let Some(most) = bounds.most.filter(|most| length > *most) {
        errors.push(FieldError::new(path, format!("Too long: may not be more than {most} bytes")));
    }
    if let Some(least) = bounds.least.filter(|least| length < *least) {
        let message = format!("Invalid value: {text:?}: {path} in body should be at least {least} chars long");
        errors.push(FieldError::new(path, message));
    }
    if schema.format() == "date-time" && DATE_TIME.as_ref().is_some_and(|form| !form.is_match(text)) {
        let message = format!("Invalid value: {text:?}: {path} in body must be of type date-time: {text:?}");
        errors.push(FieldError::new(path, message));
    }
    let pattern = schema.pattern();
    if !pattern.is_empty() && Regex::new(pattern).is_ok_and(|pattern| !pattern.is_match(text)) {
        let message = format!("Invalid value: {text:?}: {path} in body should match '{pattern}'");
        errors.push(FieldError::new(path, message));
    }
}

/// The syntax of an RFC 3339 timestamp. If the pattern fails to compile, this is `None` and every value is accepted.
static DATE_TIME: LazyLock<Option<Regex>> = LazyLock::new(|| {
    Regex::new(r"^[0-9]{4}-[0-9]{2}-[0-9]{2}[Tt][0-9]{2}:[0-9]{2}:[0-9]{2}(\.[0-9]+)?([Zz]|[+-][0-9]{2}:[0-9]{2})$")
        .ok()
});

fn check_list(schema: &Schema, list: &[Value], path: &str, errors: &mut Vec<FieldError>) {
    let mut seen = BTreeSet::new();
    for (index, item) in list.iter().enumerate() {
        let path = format!("{path}[{index}]");
        let name = match schema.list_type() {
            ListType::Atomic => None,
            ListType::Set => Some(item.to_string()),
            ListType::Map(keys) => {
                let fields = keys.iter().filter_map(|key| Some((key.clone(), item.get(key)?.clone())));
                Some(Value::Object(fields.collect()).to_string())
            }
        };
        if let Some(name) = name {
            if seen.contains(&name) {
                errors.push(FieldError::new(path.clone(), format!("Duplicate value: {name}")));
            }
            seen.insert(name);
        }
        if let Some(items) = schema.items() {
            check(items, item, &path, errors);
        }
    }
}

fn check_map(schema: &Schema, map: &Map<String, Value>, path: &str, errors: &mut Vec<FieldError>) {
    let missing = |field: &&String| map.get(*field).is_none_or(Value::is_null);
    for field in schema.required().iter().filter(missing) {
        errors.push(FieldError::new(field_path(path, field), "Required value"));
    }
    for (field, value) in map {
        let inner = match schema.field(field) {
            Some(_) if value.is_null() => None,
            Some(inner) => Some(inner),
            None => schema.values(),
        };
        if let Some(inner) = inner {
            check(inner, value, &field_path(path, field), errors);
        }
    }
}
