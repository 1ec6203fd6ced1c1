//! Predicts, without contacting the cluster, how applying a manifest would change a live object.
//!
//! This is a three-way merge. Fields that only the previous manifest has are removed, fields of the new manifest are
//! set, and fields added by the cluster are kept. List entries are matched by their Kubernetes merge key, or by index
//! if they have none.

use serde_json::{Map, Value};

/// Returns the `live` object as it would be after replacing the manifest `last` with `wanted`.
pub(super) fn overlay(last: &Value, wanted: &Value, live: &Value) -> Value {
    match (wanted, live) {
        (Value::Object(wanted), Value::Object(live)) => {
            let empty = Map::new();
            maps(last.as_object().unwrap_or(&empty), wanted, live)
        }
        (Value::Array(wanted), Value::Array(live)) => lists(last.as_array().map_or(&[], Vec::as_slice), wanted, live),
        // The cluster may spell an unchanged value differently, such as `1` for `1000m`.
        _ if wanted == last && !live.is_null() => live.clone(),
        (wanted, _) => wanted.clone(),
    }
}

fn maps(last: &Map<String, Value>, wanted: &Map<String, Value>, live: &Map<String, Value>) -> Value {
    let mut result = live.clone();
    let sets = |manifest: &Map<String, Value>, key: &str| manifest.get(key).is_some_and(|value| !value.is_null());
    result.retain(|key, _| sets(wanted, key) || !sets(last, key));
    for (key, value) in wanted.iter().filter(|(_, value)| !value.is_null()) {
        let last = last.get(key).unwrap_or(&Value::Null);
        let live = live.get(key).unwrap_or(&Value::Null);
        // A field that both manifests have and the object lacks is one that the API server drops, such as an empty list.
        if !live.is_null() || last != value {
            result.insert(key.clone(), overlay(last, value, live));
        }
    }
    Value::Object(result)
}

fn lists(last: &[Value], wanted: &[Value], live: &[Value]) -> Value {
    let objects = wanted.iter().chain(live).all(Value::is_object);
    let key = KEYS.iter().find(|key| wanted.iter().chain(live).all(|entry| entry.get(**key).is_some()));
    if !objects {
        return Value::Array(wanted.to_vec());
    }
    let merged = wanted.iter().enumerate().map(|(index, entry)| {
        let same = |list: &[Value]| match key {
            Some(key) => list.iter().find(|other| other.get(*key) == entry.get(*key)).cloned(),
            None => list.get(index).cloned(),
        };
        overlay(&same(last).unwrap_or_default(), entry, &same(live).unwrap_or_default())
    });
    // Entries that are live but in neither manifest belong to another field manager and are kept.
    let is_foreign = |entry: &&Value| {
        key.is_some_and(|key| {
            let is_in = |list: &[Value]| list.iter().any(|other| other.get(*key) == entry.get(*key));
            !is_in(wanted) && !is_in(last)
        })
    };
    let mut result: Vec<Value> = merged.collect();
    for (index, entry) in live.iter().enumerate().filter(|(_, entry)| is_foreign(entry)) {
        result.insert(index.min(result.len()), entry.clone());
    }
    Value::Array(result)
}

/// The merge keys by which Kubernetes matches list entries, such as containers, volume mounts and ports.
const KEYS: [&str; 7] = ["name", "mountPath", "containerPort", "port", "ip", "key", "type"];

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn fields_added_by_the_cluster_are_kept() {
        let last = json!({"spec": {"replicas": 1, "old": 1, "containers": [{"name": "a", "image": "x:1"}]}});
        let live = json!({"spec": {"replicas": 1, "old": 1, "policy": "Always",
            "containers": [{"name": "side"}, {"name": "a", "image": "x:1", "pull": "Always"}]}});
        let wanted = json!({"spec": {"replicas": 2, "containers": [{"name": "a", "image": "x:2"}]}});
        let expected = json!({"spec": {"replicas": 2, "policy": "Always",
            "containers": [{"name": "side"}, {"name": "a", "image": "x:2", "pull": "Always"}]}});
        assert_eq!(overlay(&last, &wanted, &live), expected);
        assert_eq!(overlay(&json!({"a": []}), &json!({"a": [], "b": [1]}), &json!({})), json!({"b": [1]}));
    }

    #[test]
    fn an_unchanged_value_keeps_the_spelling_of_the_cluster() {
        let [last, wanted, live] = [("1000m", 1), ("1000m", 2), ("1", 1)].map(|(cpu, a)| json!({"cpu": cpu, "a": a}));
        assert_eq!(overlay(&last, &wanted, &live), json!({"cpu": "1", "a": 2}));
    }

    #[test]
    fn a_new_order_an_empty_value_and_null_are_changes() {
        let last = json!({"env": [{"name": "a"}, {"name": "b"}], "tls": ["a"]});
        let wanted = json!({"env": [{"name": "b"}, {"name": "a"}], "tls": null, "selector": {}});
        assert_eq!(overlay(&last, &wanted, &last), json!({"env": [{"name": "b"}, {"name": "a"}], "selector": {}}));
    }
}
