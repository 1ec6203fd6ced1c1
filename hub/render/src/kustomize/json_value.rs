//! Converts the nodes of a build to JSON, as Kustomize does for its output and for JSON patches.

use serde_json::Value;
use windlass_formats::yaml::{Dialect, Error, Node, Scalar, Tag};

/// Converts a node to JSON.
pub(super) fn of(mut node: Node) -> Result<Value, Error> {
    if let Node::Mapping(fields) = &mut node {
        // The keys of the root are strings as written.
        fields.iter_mut().for_each(|(_, value)| quote_keys(value));
    }
    node.into_value(Dialect::Kyaml)
}

/// Replaces the keys that the JSON encoder of Go 1.27 accepts with its strings for them. It still refuses floats and booleans.
fn quote_keys(node: &mut Node) {
    match node {
        Node::Scalar(_) => {}
        Node::Sequence(items) => items.iter_mut().for_each(quote_keys),
        Node::Mapping(entries) => {
            for (key, value) in entries {
                quote_keys(value);
                if matches!(key.effective_tag(Dialect::Kyaml), Tag::Int | Tag::Timestamp | Tag::Binary) {
                    match key.to_value(Dialect::Kyaml) {
                        Ok(Value::String(text)) => *key = Scalar::string(text),
                        Ok(Value::Number(number)) if !number.is_f64() => *key = Scalar::string(number.to_string()),
                        // The conversion reports the key.
                        Ok(_) | Err(_) => {}
                    }
                }
            }
        }
    }
}
