//! Validates chart values against `values.schema.json`, with Helm's error messages.

mod fast_path;

use jsonschema::{
    Retrieve, Uri, ValidationError,
    error::{TypeKind, ValidationErrorKind},
};
use serde_json::Value as Json;
use windlass_template::go::{Map, Value};

use super::{chart::Chart, values};

/// Validates `values` against the schemas of a chart and its subcharts.
pub(super) fn check(chart: &Chart, values: &Map) -> Result<(), String> {
    let mut complaints = String::new();
    collect_violations(chart, values, &mut complaints);
    if complaints.is_empty() {
        return Ok(());
    }
    let message = "values don't meet the specifications of the schema(s) in the following chart(s)";
    Err(format!("{message}:\n{}", complaints.trim_end()))
}

fn collect_violations(chart: &Chart, values: &Map, complaints: &mut String) {
    if let Some(schema) = &chart.schema
        && let Err(wrong) = check_one(schema, &values::to_json(&Value::Map(values.clone())))
    {
        complaints.push_str(&format!("{}:\n{wrong}\n", chart.name()));
    }
    for subchart in &chart.dependencies {
        match values.get(subchart.name().as_bytes()) {
            None | Some(Value::Nil) => {}
            Some(Value::Map(own)) => collect_violations(subchart, &own, complaints),
            Some(other) => {
                let (name, given) = (subchart.name(), other.type_name());
                complaints.push_str(&format!("{name}:\ninvalid type for values: expected object (map), got {given}\n"));
            }
        }
    }
}

fn check_one(schema: &[u8], values: &Json) -> Result<(), String> {
    let schema: Json = serde_json::from_slice(schema).map_err(|error| error.to_string())?;
    if fast_path::fits(&schema, values) == Some(true) {
        return Ok(());
    }
    let validator = jsonschema::options().with_retriever(PermissiveRetriever).build(&schema);
    let validator = validator.map_err(|error| error.to_string())?;
    let mut found: Vec<SchemaViolation> = Vec::new();
    for error in validator.iter_errors(values) {
        SchemaViolation::add(&mut found, &error);
    }
    if found.is_empty() {
        return Ok(());
    }
    Err(found.iter().map(|complaint| complaint.text(0)).collect::<Vec<_>>().join("\n"))
}

/// A resolver for remote schema references. It fetches nothing and treats each remote schema as accepting any value.
struct PermissiveRetriever;

impl Retrieve for PermissiveRetriever {
    fn retrieve(&self, _: &Uri<String>) -> Result<Json, Box<dyn std::error::Error + Send + Sync>> {
        Ok(Json::Bool(true))
    }
}

/// One schema violation and its nested causes.
struct SchemaViolation {
    path: String,
    message: String,
    /// The required properties that are missing at this path. They are reported in one line.
    missing: Vec<String>,
    causes: Vec<Self>,
}

impl SchemaViolation {
    fn add(found: &mut Vec<Self>, error: &ValidationError<'_>) {
        let path = error.instance_path().as_str().to_owned();
        if let ValidationErrorKind::Required { property } = error.kind() {
            let name = property.as_str().map_or_else(|| property.to_string(), str::to_owned);
            match found.iter_mut().find(|known| known.path == path && !known.missing.is_empty()) {
                Some(known) => known.missing.push(name),
                None => found.push(Self { path, message: String::new(), missing: vec![name], causes: Vec::new() }),
            }
            return;
        }
        let mut causes = Vec::new();
        if let ValidationErrorKind::AnyOf { context } | ValidationErrorKind::OneOfNotValid { context } = error.kind() {
            for error in context.iter().flatten() {
                Self::add(&mut causes, error);
            }
        }
        found.push(Self { path, message: message(error), missing: Vec::new(), causes });
    }

    fn text(&self, level: usize) -> String {
        let message = match self.missing.as_slice() {
            [] => self.message.clone(),
            [only] => format!("missing property '{only}'"),
            several => format!("missing properties {}", joined(several)),
        };
        let mut text = format!("{}- at '{}': {message}", "  ".repeat(level), self.path);
        for cause in &self.causes {
            text.push('\n');
            text.push_str(&cause.text(level + 1));
        }
        text
    }
}

fn joined(texts: &[String]) -> String {
    texts.iter().map(|text| format!("'{text}'")).collect::<Vec<_>>().join(", ")
}

fn message(error: &ValidationError<'_>) -> String {
    let given = error.instance();
    let length = || match &**given {
        Json::String(text) => text.chars().count(),
        Json::Array(items) => items.len(),
        Json::Object(fields) => fields.len(),
        _ => 0,
    };
    match error.kind() {
        ValidationErrorKind::Type { kind } => format!("got {}, want {}", type_of(given), wanted(kind)),
        ValidationErrorKind::AdditionalProperties { unexpected } => {
            format!("additional properties {} not allowed", joined(unexpected))
        }
        ValidationErrorKind::Enum { options } => match options.as_array().map(Vec::as_slice) {
            Some([only]) => format!("value must be {}", shown(only)),
            Some(several) if several.iter().all(|value| !value.is_array() && !value.is_object()) => {
                format!("value must be one of {}", several.iter().map(shown).collect::<Vec<_>>().join(", "))
            }
            _ => "'enum' failed".to_owned(),
        },
        ValidationErrorKind::Constant { expected_value } => format!("value must be {}", shown(expected_value)),
        ValidationErrorKind::Minimum { limit } => format!("minimum: got {given}, want {limit}"),
        ValidationErrorKind::Maximum { limit } => format!("maximum: got {given}, want {limit}"),
        ValidationErrorKind::ExclusiveMinimum { limit } => format!("exclusiveMinimum: got {given}, want {limit}"),
        ValidationErrorKind::ExclusiveMaximum { limit } => format!("exclusiveMaximum: got {given}, want {limit}"),
        ValidationErrorKind::MinLength { limit } => format!("minLength: got {}, want {limit}", length()),
        ValidationErrorKind::MaxLength { limit } => format!("maxLength: got {}, want {limit}", length()),
        ValidationErrorKind::MinItems { limit } => format!("minItems: got {}, want {limit}", length()),
        ValidationErrorKind::MaxItems { limit } => format!("maxItems: got {}, want {limit}", length()),
        ValidationErrorKind::MinProperties { limit } => format!("minProperties: got {}, want {limit}", length()),
        ValidationErrorKind::MaxProperties { limit } => format!("maxProperties: got {}, want {limit}", length()),
        // Unlike Helm, do not quote the value, because it may be a password.
        ValidationErrorKind::Pattern { pattern } => format!("value does not match pattern '{pattern}'"),
        ValidationErrorKind::FalseSchema => "false schema".to_owned(),
        ValidationErrorKind::Not { .. } => "'not' failed".to_owned(),
        ValidationErrorKind::AnyOf { .. } => "'anyOf' failed".to_owned(),
        ValidationErrorKind::OneOfNotValid { .. } => "'oneOf' failed, none matched".to_owned(),
        _ => error.masked().to_string(),
    }
}

fn shown(value: &Json) -> String {
    value.as_str().map_or_else(|| value.to_string(), |text| format!("'{text}'"))
}

const fn type_of(value: &Json) -> &'static str {
    match value {
        Json::Null => "null",
        Json::Bool(_) => "boolean",
        Json::Number(_) => "number",
        Json::String(_) => "string",
        Json::Array(_) => "array",
        Json::Object(_) => "object",
    }
}

fn wanted(kind: &TypeKind) -> String {
    match kind {
        TypeKind::Single(only) => only.to_string(),
        TypeKind::Multiple(several) => several.iter().map(|one| one.to_string()).collect::<Vec<_>>().join(" or "),
    }
}
