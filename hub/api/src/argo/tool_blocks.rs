//! Removes the `helm` or `kustomize` block of a source when its last option is unset, as Argo CD does.

use serde_json::Value;
use windlass_formats::json;
use windlass_model::sources;

/// Removes the blocks that have options in the spec `stored`, and none in `spec`. A block that was empty before stays,
/// because it selects the tool.
pub(super) fn drop_emptied(stored: &Value, spec: &mut Value) {
    let old = sources::of(stored);
    let field = if sources::listed(spec).is_some() { "sources" } else { "source" };
    let new = match spec.get_mut(field) {
        Some(Value::Array(several)) => several.as_mut_slice(),
        Some(one) => std::slice::from_mut(one),
        None => return,
    };
    // The sources cannot be paired after one was added or removed.
    if old.len() != new.len() {
        return;
    }
    for (old, new) in old.iter().zip(new) {
        for tool in ["helm", "kustomize"] {
            if has_options(old, tool) && !has_options(new, tool) {
                json::remove(new, &[tool]);
            }
        }
    }
}

fn has_options(source: &Value, tool: &str) -> bool {
    let mut options = source.get(tool).and_then(Value::as_object).into_iter().flat_map(serde_json::Map::values);
    options.any(|option| match option {
        Value::Null => false,
        Value::Bool(flag) => *flag,
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => !items.is_empty(),
        Value::Number(_) | Value::Object(_) => true,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_block_that_the_update_has_emptied_is_removed() {
        let set = json!({"helm": {"parameters": [{"name": "a"}]}});
        for (old, new, is_kept) in [
            (set.clone(), json!({"helm": {}}), false),
            (set.clone(), json!({"helm": {"parameters": [], "values": "", "skipCrds": false}}), false),
            (set, json!({"helm": {"valuesObject": {"debug": false}}}), true),
            (json!({"helm": {}}), json!({"helm": {}}), true),
        ] {
            let expected = if is_kept { new.clone() } else { json!({}) };
            let (mut one, mut several) = (json!({"source": new}), json!({"sources": [{}, new]}));
            drop_emptied(&json!({"source": old}), &mut one);
            drop_emptied(&json!({"sources": [{}, old]}), &mut several);
            assert_eq!((one, several), (json!({"source": expected}), json!({"sources": [{}, expected]})));
        }
    }
}
