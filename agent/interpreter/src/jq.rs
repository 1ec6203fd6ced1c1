//! Evaluates jq path expressions and converts their results to JSON pointers.

use std::collections::BTreeMap;

use jaq_core::{
    Compiler, Ctx, Filter, Vars, data,
    load::{self, Arena, File, Loader},
    unwrap_valr,
};
use jaq_json::{Val, read};
use serde_json::Value;

use crate::InterpreterError;

/// The maximum number of compiled expressions in the cache.
const FILTERS_MAX: usize = 256;

/// A cache of compiled jq filters, keyed by expression.
#[derive(Default)]
pub(crate) struct Filters(BTreeMap<String, Filter<data::JustLut<Val>>>);

impl Filters {
    /// Returns the JSON pointers of the values that `expression` selects in `object`, in jq's output order.
    pub(crate) fn paths(&mut self, expression: &str, object: &Value) -> Result<Value, InterpreterError> {
        if !self.0.contains_key(expression) {
            let filter = compile(expression).map_err(InterpreterError::Syntax)?;
            if self.0.len() >= FILTERS_MAX {
                self.0.clear();
            }
            self.0.insert(expression.to_owned(), filter);
        }
        let Some(filter) = self.0.get(expression) else { return Ok(Value::Null) };
        let failed = |error: String| InterpreterError::Failed(error);
        let input = read::parse_single(object.to_string().as_bytes()).map_err(|error| failed(error.to_string()))?;
        let context = Ctx::<data::JustLut<Val>>::new(&filter.lut, Vars::new([]));
        let mut pointers = Vec::new();
        for path in filter.id.run((context, input)).map(unwrap_valr) {
            let path = path.map_err(|error| failed(error.to_string()))?;
            let path = serde_json::from_str(&path.to_string()).map_err(|error| failed(error.to_string()))?;
            pointers.extend(self::pointers(&path, object).into_iter().map(Value::from));
        }
        Ok(Value::Array(pointers))
    }
}

/// Converts a jq path to JSON pointers. A negative index counts from the end, and a slice produces one pointer per
/// element.
fn pointers(path: &Value, object: &Value) -> Vec<String> {
    let mut places = vec![(String::new(), object)];
    for step in path.as_array().into_iter().flatten() {
        let mut next = Vec::new();
        for (pointer, value) in places {
            match (step, value) {
                (Value::String(key), _) => {
                    let name = key.replace('~', "~0").replace('/', "~1");
                    next.push((format!("{pointer}/{name}"), value.get(key).unwrap_or(&Value::Null)));
                }
                (step, Value::Array(items)) => {
                    let place = |at: &Value, default: usize| match at.as_i64() {
                        None => default,
                        Some(at) => {
                            let from_end = usize::try_from(at.unsigned_abs()).unwrap_or(usize::MAX);
                            if at < 0 { items.len().saturating_sub(from_end) } else { from_end }
                        }
                    };
                    let (from, until) = match step {
                        Value::Object(slice) => {
                            let bound = |name: &str| slice.get(name).unwrap_or(&Value::Null);
                            (place(bound("start"), 0), place(bound("end"), items.len()))
                        }
                        index => (place(index, 0), place(index, 0).saturating_add(1)),
                    };
                    let chosen = items.iter().enumerate().take(until).skip(from);
                    next.extend(chosen.map(|(index, item)| (format!("{pointer}/{index}"), item)));
                }
                _ => {}
            }
        }
        places = next;
    }
    places.into_iter().map(|(pointer, _)| pointer).collect()
}

fn compile(expression: &str) -> Result<Filter<data::JustLut<Val>>, String> {
    // The newlines keep a trailing comment in the expression from hiding the closing parenthesis.
    let code = format!("path(\n{expression}\n)");
    let arena = Arena::default();
    let loader = Loader::new(jaq_core::defs().chain(jaq_std::defs()).chain(jaq_json::defs()));
    let modules = loader.load(&arena, File { code: code.as_str(), path: () }).map_err(|errors| {
        let first = errors.into_iter().find_map(|(_, error)| match error {
            load::Error::Io(errors) => errors.first().map(|(_, error)| error.clone()),
            load::Error::Lex(errors) => {
                errors.first().map(|(expected, at)| format!("expected {} at {:?}", expected.as_str(), near(at)))
            }
            load::Error::Parse(errors) => {
                errors.first().map(|(expected, at)| format!("expected {} at {:?}", expected.as_str(), near(at)))
            }
        });
        format!("invalid jq expression: {}", first.unwrap_or_default())
    })?;
    let functions = jaq_core::funs().chain(jaq_std::funs()).chain(jaq_json::funs());
    Compiler::default().with_funs(functions).compile(modules).map_err(|errors| {
        let first = errors.into_iter().flat_map(|(_, errors)| errors).next();
        let first = first.map(|(name, undefined)| format!("undefined {} {name}", undefined.as_str()));
        format!("invalid jq expression: {}", first.unwrap_or_default())
    })
}

/// Returns the first characters of the unparsed input, for an error message.
fn near(text: &str) -> String {
    const SHOWN: usize = 20;
    text.trim().chars().take(SHOWN).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn paths(expression: &str, object: &Value) -> Result<Value, InterpreterError> {
        Filters::default().paths(expression, object)
    }

    #[test]
    fn paths_are_json_pointers() {
        let object = json!({"spec": {"containers": [{"name": "a", "env": [1]}, {"name": "b"}], "a/b": 1.5}});
        for (expression, expected) in [
            (".spec.containers[].env", json!(["/spec/containers/0/env", "/spec/containers/1/env"])),
            (".spec.containers[] | select(.name == \"b\")", json!(["/spec/containers/1"])),
            (".spec[\"a/b\"] # why", json!(["/spec/a~1b"])),
            (".spec.containers[-1].name", json!(["/spec/containers/1/name"])),
            (".spec.containers[1:]", json!(["/spec/containers/1"])),
            (".spec.containers[] | select(.name | test(\"^a\")) | .name", json!(["/spec/containers/0/name"])),
            (
                ".spec.containers[]? | .name, .env",
                json!([
                    "/spec/containers/0/name",
                    "/spec/containers/0/env",
                    "/spec/containers/1/name",
                    "/spec/containers/1/env"
                ]),
            ),
        ] {
            assert_eq!(paths(expression, &object), Ok(expected), "{expression}");
        }
    }

    #[test]
    fn syntax_errors_are_distinguished_from_runtime_errors() {
        assert!(matches!(paths(".spec[]", &json!({"spec": 1})), Err(InterpreterError::Failed(_))));
        for expression in [".a |", "] [", "frobnicate(.a)", ") | (."] {
            let error = paths(expression, &json!({})).unwrap_err();
            assert!(matches!(&error, InterpreterError::Syntax(_)), "{expression}: {error:?}");
        }
        let error = paths("frobnicate", &json!({})).unwrap_err();
        assert!(error.to_string().contains("frobnicate"), "{error}");
    }
}
