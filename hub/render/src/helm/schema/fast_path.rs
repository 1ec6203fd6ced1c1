//! A fast path that validates values against simple schemas without compiling a validator.
//!
//! Compiling a validator takes longer than rendering a small chart, and values are almost always valid. The fast path
//! handles only a few keywords, in uses that mean the same in all JSON Schema drafts. For anything else, including a
//! malformed schema, it returns `None` and the full validator decides. The full validator also produces the error
//! messages.

use std::collections::BTreeSet;

use serde_json::{Map, Value as Json};

/// The maximum nesting depth of the fast path. Deeper schemas and circular references are left to the full validator.
const LEVELS: usize = 64;

const SEVEN: &str = "http://json-schema.org/draft-07/schema#";

/// The `$schema` values that the fast path accepts. The last one is not a real draft but is common.
const DRAFTS: [&str; 4] = [
    SEVEN,
    "https://json-schema.org/draft/2019-09/schema",
    "https://json-schema.org/draft/2020-12/schema",
    "http://json-schema.org/schema#",
];

/// Keywords that some JSON Schema draft defines but the fast path does not implement.
const UNSUPPORTED_KEYWORDS: [&str; 45] = [
    "$anchor",
    "$dynamicAnchor",
    "$dynamicRef",
    "$id",
    "$recursiveAnchor",
    "$recursiveRef",
    "$vocabulary",
    "additionalItems",
    "contains",
    "contentEncoding",
    "contentMediaType",
    "contentSchema",
    "dependentRequired",
    "dependentSchemas",
    "deprecated",
    "disallow",
    "divisibleBy",
    "else",
    "examples",
    "exclusiveMaximum",
    "exclusiveMinimum",
    "extends",
    "format",
    "id",
    "if",
    "links",
    "maxContains",
    "maxItems",
    "maxLength",
    "maxProperties",
    "maximum",
    "minContains",
    "minItems",
    "minLength",
    "minProperties",
    "minimum",
    "multipleOf",
    "pattern",
    "patternProperties",
    "prefixItems",
    "propertyNames",
    "readOnly",
    "then",
    "uniqueItems",
    "writeOnly",
];

/// Returns whether `values` satisfy `schema`, or `None` if the full validator is needed.
pub(super) fn fits(schema: &Json, values: &Json) -> Option<bool> {
    let root = schema.as_object()?;
    let draft = match root.get("$schema") {
        None => "",
        Some(named) => named.as_str().filter(|named| DRAFTS.contains(named))?,
    };
    let schemas = Schemas { root, draft };
    // The whole schema must be well formed, including the parts that no value reaches.
    if schemas.are_plain(schema, 0) { schemas.fit(schema, values, 0) } else { None }
}

struct Schemas<'s> {
    root: &'s Map<String, Json>,
    draft: &'s str,
}

impl<'s> Schemas<'s> {
    /// Returns whether the fast path supports `schema` and all its subschemas.
    fn are_plain(&self, schema: &Json, level: usize) -> bool {
        match schema {
            Json::Bool(_) => true,
            // Only some drafts apply the keywords next to a `$ref`.
            Json::Object(fields) if level < LEVELS => fields.iter().all(|(word, value)| {
                self.is_plain(word, value, level + 1) && (is_note(word) || !fields.contains_key("$ref"))
            }),
            _ => false,
        }
    }

    fn is_plain(&self, word: &str, value: &Json, level: usize) -> bool {
        let table = |value: &Json| {
            value.as_object().is_some_and(|table| table.values().all(|schema| self.are_plain(schema, level)))
        };
        match word {
            "title" | "description" | "$comment" => value.is_string(),
            "$schema" => level == 1,
            "type" => match value {
                Json::Array(_) => distinct(value).is_some_and(|names| names.into_iter().all(is_type)),
                one => one.as_str().is_some_and(is_type),
            },
            "properties" | "$defs" | "definitions" => table(value),
            "items" | "additionalProperties" | "not" => self.are_plain(value, level),
            "allOf" | "anyOf" | "oneOf" => value.as_array().is_some_and(|schemas| {
                !schemas.is_empty() && schemas.iter().all(|schema| self.are_plain(schema, level))
            }),
            "required" => value.as_array().is_some_and(Vec::is_empty) || distinct(value).is_some(),
            "enum" => distinct(value).is_some(),
            "const" => value.is_string() || value.is_boolean() || value.is_null(),
            "dependencies" => self.draft == SEVEN && table(value),
            "$ref" => self.target(value).is_some(),
            other => !UNSUPPORTED_KEYWORDS.contains(&other) && is_inert(value),
        }
    }

    /// Resolves a `$ref` to an entry of the top-level `$defs` or `definitions`. The entry itself is checked with the
    /// root schema.
    fn target(&self, reference: &Json) -> Option<&'s Json> {
        let (table, name) = reference.as_str()?.strip_prefix("#/")?.split_once('/')?;
        let is_plain = matches!(table, "$defs" | "definitions") && !name.contains(['/', '~', '%']);
        self.root.get(table).filter(|_| is_plain)?.get(name)
    }

    fn fit(&self, schema: &Json, value: &Json, level: usize) -> Option<bool> {
        let fields = match schema {
            Json::Bool(all) => return Some(*all),
            Json::Object(fields) if level < LEVELS => fields,
            _ => return None,
        };
        for (word, wanted) in fields {
            let fits = match word.as_str() {
                "type" => has_type(value, wanted)?,
                "enum" => wanted.as_array()?.contains(value),
                "const" => wanted == value,
                "required" => {
                    let has = |name: &Json| name.as_str().is_some_and(|name| value.get(name).is_some());
                    !value.is_object() || wanted.as_array()?.iter().all(has)
                }
                "items" => self.all(value.as_array().into_iter().flatten().map(|item| (wanted, item)), level)?,
                "properties" => {
                    let fields = value.as_object().into_iter().flatten();
                    self.all(fields.filter_map(|(name, value)| Some((wanted.get(name)?, value))), level)?
                }
                "additionalProperties" => {
                    let known = |name: &String| fields.get("properties").is_some_and(|known| known.get(name).is_some());
                    let others = value.as_object().into_iter().flatten().filter(|(name, _)| !known(name));
                    self.all(others.map(|(_, value)| (wanted, value)), level)?
                }
                "dependencies" => {
                    let present = wanted.as_object()?.iter().filter(|(name, _)| value.get(name).is_some());
                    self.all(present.map(|(_, schema)| (schema, value)), level)?
                }
                "not" => !self.fit(wanted, value, level + 1)?,
                "allOf" | "anyOf" | "oneOf" => {
                    let schemas = wanted.as_array()?;
                    let fitting = schemas.iter().map(|schema| self.fit(schema, value, level + 1));
                    let count = fitting.collect::<Option<Vec<bool>>>()?.into_iter().filter(|fits| *fits).count();
                    match word.as_str() {
                        "allOf" => count == schemas.len(),
                        "anyOf" => count > 0,
                        _ => count == 1,
                    }
                }
                "$ref" => self.fit(self.target(wanted)?, value, level + 1)?,
                _ => true,
            };
            if !fits {
                return Some(false);
            }
        }
        Some(true)
    }

    fn all<'v>(&self, mut pairs: impl Iterator<Item = (&'v Json, &'v Json)>, level: usize) -> Option<bool> {
        pairs.try_fold(true, |fit, (schema, value)| Some(self.fit(schema, value, level + 1)? && fit))
    }
}

/// Returns whether a keyword may appear next to `$ref`: either `$ref` itself or a keyword that does not constrain
/// values.
fn is_note(word: &str) -> bool {
    let is_table = matches!(word, "$schema" | "$defs" | "definitions");
    is_table || matches!(word, "$ref" | "title" | "description" | "$comment" | "default")
}

/// Returns the strings of a list, or `None` if it is empty or contains a duplicate or a non-string.
fn distinct(list: &Json) -> Option<BTreeSet<&str>> {
    let items = list.as_array().filter(|items| !items.is_empty())?;
    let texts: BTreeSet<&str> = items.iter().map(Json::as_str).collect::<Option<_>>()?;
    (texts.len() == items.len()).then_some(texts)
}

fn is_type(name: &str) -> bool {
    matches!(name, "null" | "boolean" | "integer" | "number" | "string" | "array" | "object")
}

fn has_type(value: &Json, wanted: &Json) -> Option<bool> {
    let name = match value {
        Json::Null => "null",
        Json::Bool(_) => "boolean",
        // Drafts differ in whether 1.0 is an integer.
        Json::Number(number) if number.is_f64() => return None,
        Json::Number(_) => "integer",
        Json::String(_) => "string",
        Json::Array(_) => "array",
        Json::Object(_) => "object",
    };
    let is = |wanted: &Json| wanted == name || (wanted == "number" && name == "integer");
    Some(wanted.as_array().map_or_else(|| is(wanted), |names| names.iter().any(is)))
}

/// Returns whether the value of an unknown keyword has no key that starts with `$`, such as `$ref`, at any depth.
fn is_inert(value: &Json) -> bool {
    match value {
        Json::Array(items) => items.iter().all(is_inert),
        Json::Object(fields) => fields.iter().all(|(name, value)| !name.starts_with('$') && is_inert(value)),
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn simple_schemas_use_the_fast_path() {
        let schema = json!({
            "$schema": SEVEN, "title": "t", "form": {"a": 1}, "type": "object", "required": ["a"],
            "additionalProperties": false, "$defs": {"name": {"type": ["string", "null"]}},
            "properties": {
                "a": {"$ref": "#/$defs/name", "description": "d"},
                "b": {"items": {"enum": ["x", "y"]}},
                "c": {"oneOf": [{"type": "integer"}, {"type": "number"}, {"const": true}]},
            },
            "dependencies": {"b": {"required": ["c"]}},
        });
        for (values, expect) in [
            (json!({"a": "x"}), Some(true)),
            (json!({"a": null, "b": ["x", "y"], "c": true}), Some(true)),
            (json!({"a": "x", "b": []}), Some(false)),
            (json!({"a": 1}), Some(false)),
            (json!({"a": "x", "c": 1}), Some(false)),
            (json!({"a": "x", "c": 1.5}), None),
            (json!({"a": "x", "d": 1}), Some(false)),
            (json!([]), Some(false)),
        ] {
            assert_eq!(fits(&schema, &values), expect, "{values}");
            let complete = jsonschema::validator_for(&schema).unwrap().is_valid(&values);
            assert!(expect.is_none_or(|expect| expect == complete), "{values}");
        }
    }

    #[test]
    fn other_schemas_are_left_to_the_validator() {
        for schema in [
            json!({"type": "text"}),
            json!({"properties": {"a": {"pattern": "x"}}}),
            json!({"properties": {"a": 1}}),
            json!({"enum": []}),
            json!({"$ref": "#/$defs/a"}),
            json!({"$ref": "#/$defs/a", "type": "object", "$defs": {"a": {}}}),
            json!({"$ref": "https://example.org/schema"}),
            json!({"$schema": "https://example.org/schema"}),
            json!({"x": {"$ref": "x"}}),
            json!({"title": 1}),
            json!({"$defs": {"a": {"$ref": "#/$defs/a"}}, "properties": {"a": {"$ref": "#/$defs/a"}}}),
        ] {
            assert_eq!(fits(&schema, &json!({"a": "x"})), None, "{schema}");
        }
    }

    #[test]
    fn fast_path_agrees_with_the_validator_on_pairs_of_keywords() {
        let keywords = json!([
            {"type": "object"}, {"type": "number"}, {"type": ["integer", "null"]}, {"enum": ["x", "y"]}, {"const": true},
            {"required": ["a"]}, {"items": {"type": "string"}}, {"properties": {"a": {"$ref": "#/definitions/name"}}},
            {"additionalProperties": false}, {"additionalProperties": {"type": "integer"}}, {"not": {"type": "array"}},
            {"allOf": [{"required": ["a"]}, {"required": ["b"]}]}, {"anyOf": [{"type": "string"}, {"const": null}]},
            {"oneOf": [{"required": ["a"]}, {"type": "object"}]}, {"dependencies": {"a": {"required": ["b"]}}},
        ]);
        let values =
            json!([null, true, 1, "x", "z", [], ["x", 1], {}, {"a": "x"}, {"a": 1}, {"b": 1}, {"a": "x", "b": 1}]);
        let keywords = keywords.as_array().unwrap();
        for pair in keywords.iter().flat_map(|first| keywords.iter().map(move |second| [first, second])) {
            let mut schema = json!({"$schema": SEVEN, "definitions": {"name": {"type": "string"}}});
            schema.as_object_mut().unwrap().extend(pair.iter().flat_map(|it| it.as_object().unwrap().clone()));
            let validator = jsonschema::validator_for(&schema).unwrap();
            for value in values.as_array().unwrap() {
                assert_eq!(fits(&schema, value), Some(validator.is_valid(value)), "{schema} with {value}");
            }
        }
    }
}
