//! The template functions that Helm adds to Sprig for charts.
//!
//! `getHostByName` returns nothing, and `lookup` only what the session's [`Objects`](crate::go::Objects) have.

mod duration;
mod json;
mod toml;
pub mod values;

use windlass_formats::yaml;

use crate::{
    argo,
    go::{
        Arguments, Call, Entries, Error, Functions,
        Type::{Any, Text as T},
        Value, lossy, quoted,
    },
    sprig::{self, Entry, to_json},
};

/// The name of Helm's root template, which appears in error messages.
pub const ROOT: &str = "gotpl";

/// The start and end markers that `required` and `fail` put around their message, so that it can be extracted from the
/// template error.
pub const FAILURE_MARKERS: [&str; 2] = ["HELM_ERR_START", "HELM_ERR_END"];

/// The text that Go prints for an absent value. Helm removes it from the output.
const NO_VALUE: &[u8] = b"<no value>";

/// Returns the functions of chart templates.
#[must_use]
pub fn functions() -> Functions {
    let mut functions = sprig::functions();
    sprig::add(&mut functions, TABLE);
    sprig::add(&mut functions, duration::TABLE);
    functions
}

/// Returns [`functions`] with a `fail` and a `required` that accept everything, for a render that is never deployed.
#[must_use]
pub fn lenient_functions() -> Functions {
    const LENIENT: &[Entry] =
        &[("fail", &[T], None, |_, _| Ok("".into())), ("required", &[T, Any], None, |_, a| Ok(a.at(1).clone()))];
    let mut functions = functions();
    sprig::add(&mut functions, LENIENT);
    functions
}

const TABLE: &[Entry] = &[
    ("include", &[T, Any], None, include),
    ("tpl", &[T, Any], None, tpl),
    ("required", &[T, Any], None, required),
    ("fail", &[T], None, |_, a| Err(marked_failure(&a.text(0)))),
    ("lookup", &[T, T, T, T], None, lookup),
    ("getHostByName", &[T], None, |_, _| Ok("".into())),
    ("toYaml", &[Any], None, |call, a| or_empty(argo::to_yaml(call, a))),
    ("mustToYaml", &[Any], None, argo::to_yaml),
    ("toYamlPretty", &[Any], None, |call, a| or_empty(to_yaml_pretty(call, a))),
    ("fromYaml", &[T], None, |call, a| or_error(argo::from_yaml(call, a, Value::map(Entries::default())), error_map)),
    ("fromYamlArray", &[T], None, |call, a| or_error(argo::from_yaml(call, a, Value::list(Vec::new())), error_list)),
    ("fromJson", &[T], None, |call, a| or_error(json::read(call, a, Value::map(Entries::default())), error_map)),
    ("fromJsonArray", &[T], None, |call, a| or_error(json::read(call, a, Value::list(Vec::new())), error_list)),
    ("toToml", &[Any], None, |call, a| or_error(toml::write(call, a.at(0)), |message| message.into())),
    ("mustToToml", &[Any], None, |call, a| toml::write(call, a.at(0))),
    ("fromToml", &[T], None, |call, a| or_error(toml::read(call, a.bytes(0)), error_map)),
];

fn lookup(call: &Call<'_>, arguments: Arguments<'_>) -> Result<Value, Error> {
    let Some(objects) = call.session.objects() else { return Ok(Value::map(Entries::default())) };
    Ok(of_object(&objects.lookup([0, 1, 2, 3].map(|at| arguments.text(at).to_string()))?))
}

/// Converts a Kubernetes object. Unlike in values, its whole numbers are integers.
fn of_object(json: &serde_json::Value) -> Value {
    use serde_json::Value as Json;
    match json {
        Json::Null => Value::Nil,
        Json::Bool(truth) => Value::Bool(*truth),
        Json::Number(number) => match number.as_i64() {
            Some(whole) => Value::Int(whole, crate::go::Width::Int64),
            None => Value::Float(number.as_f64().unwrap_or_default()),
        },
        Json::String(text) => text.as_str().into(),
        Json::Array(items) => Value::list(items.iter().map(of_object).collect()),
        Json::Object(fields) => {
            Value::map(fields.iter().map(|(key, it)| (key.as_str().into(), of_object(it))).collect())
        }
    }
}

/// Removes every `<no value>` from `text`, as Helm does.
#[must_use]
pub fn without_no_value(text: Vec<u8>) -> Vec<u8> {
    let Some(first) = find(&text, 0) else { return text };
    let mut kept = Vec::with_capacity(text.len());
    let (mut from, mut next) = (0, Some(first));
    while let Some(place) = next {
        kept.extend_from_slice(text.get(from..place).unwrap_or_default());
        from = place + NO_VALUE.len();
        next = find(&text, from);
    }
    kept.extend_from_slice(text.get(from..).unwrap_or_default());
    kept
}

fn find(text: &[u8], from: usize) -> Option<usize> {
    let mut place = from;
    loop {
        place += text.get(place..)?.iter().position(|byte| *byte == b'<')?;
        if text.get(place..)?.starts_with(NO_VALUE) {
            return Some(place);
        }
        place += 1;
    }
}

fn include(call: &Call<'_>, arguments: Arguments<'_>) -> Result<Value, Error> {
    let name = arguments.text(0);
    if !call.templates.contains(&name) {
        let message = format!("template: no template {} associated with template {}", quoted(&name), quoted(ROOT));
        return Err(message.into());
    }
    call.include(&name, arguments.at(1)).map(Value::Text)
}

fn tpl(call: &Call<'_>, arguments: Arguments<'_>) -> Result<Value, Error> {
    let bytes = arguments.bytes(0);
    // Fast path: most strings passed to `tpl` contain no template actions.
    if !bytes.windows(2).any(|window| window == b"{{") {
        return Ok(without_no_value(bytes.to_vec()).into());
    }
    let text = arguments.text(0);
    let while_ = |step: &str, error| match error {
        Error::Template(message) => Error::Template(format!("{step} {}: {message}", quoted(&text))),
        limit => limit,
    };
    call.session.charge_text(text.len())?;
    let mut templates = call.templates.clone();
    templates.parse(ROOT, &text).map_err(|error| while_("cannot parse template", error))?;
    let rendered = templates.run(ROOT, arguments.at(1), call.session);
    let rendered = rendered.map_err(|error| while_("error during tpl function execution for", error))?;
    Ok(without_no_value(rendered).into())
}

fn required(_: &Call<'_>, arguments: Arguments<'_>) -> Result<Value, Error> {
    match arguments.at(1) {
        Value::Missing | Value::Nil => Err(marked_failure(&arguments.text(0))),
        Value::Text(text) if text.bytes().is_empty() => Err(marked_failure(&arguments.text(0))),
        value => Ok(value.clone()),
    }
}

fn marked_failure(message: &str) -> Error {
    let [start, end] = FAILURE_MARKERS;
    format!("{start}{message}{end}").into()
}

fn to_yaml_pretty(call: &Call<'_>, arguments: Arguments<'_>) -> Result<Value, Error> {
    let text = yaml::to_yaml_pretty(&to_json(call, arguments.at(0))?);
    call.session.charge_text(text.len())?;
    Ok(text.strip_suffix('\n').unwrap_or(&text).into())
}

fn or_empty(result: Result<Value, Error>) -> Result<Value, Error> {
    or_error(result, |_| "".into())
}

/// Converts a function's error into the value `instead(message)`, as Helm does. Limit errors are passed on.
fn or_error(result: Result<Value, Error>, instead: fn(&str) -> Value) -> Result<Value, Error> {
    match result {
        Err(Error::Template(message)) => Ok(instead(&message)),
        other => other,
    }
}

fn error_map(message: &str) -> Value {
    Value::map(Entries::from([("Error".into(), message.into())]))
}

fn error_list(message: &str) -> Value {
    Value::list(vec![message.into()])
}

/// Returns Go's JSON error for decoding `value` into the type of `wanted`.
fn mismatch(value: &Value, wanted: &Value) -> Error {
    let given = match value {
        Value::Map(_) => "object",
        Value::List(_) => "array",
        Value::Text(_) => "string",
        Value::Bool(_) => "bool",
        _ => "number",
    };
    format!("json: cannot unmarshal {given} into Go value of type {}", wanted.type_name()).into()
}

/// Converts template bytes to a `String` for parsers that require UTF-8, replacing invalid bytes.
fn utf8(bytes: &[u8]) -> String {
    lossy(bytes).into_owned()
}

#[cfg(test)]
mod tests;
