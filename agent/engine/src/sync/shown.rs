//! An object as a person sees it: desired beside live, and what an apply would make of it. Values of Secrets are not in it.

use std::collections::BTreeMap;

use serde_json::Value;
use windlass_protocol::{ask::LiveObject, manifest};

use super::managed::Managed;
use crate::extension::Extension;

/// What stands for a value of a Secret; other values have longer ones.
const MASK: &str = "++++++++";

impl Managed {
    /// `predicted`: what the API server says would become of the object. Without it, what is there stands for it.
    #[must_use]
    pub fn shown(&self, predicted: Option<&Value>, extension: &dyn Extension) -> LiveObject {
        let normalized = self.live.as_ref().map(|live| self.normalized(live, extension));
        let predicted = self.target.as_ref().map(|target| match (predicted, &normalized) {
            (Some(predicted), _) => self.normalized(predicted, extension),
            (None, Some(normalized)) => normalized.clone(),
            (None, None) => (**target).clone(),
        });
        let mut object = LiveObject {
            key: self.key.clone(),
            target: self.target.as_ref().map(|target| (**target).clone()),
            live: self.live.as_ref().map(|live| (**live).clone()),
            normalized,
            predicted,
            hook: self.hook,
            modified: self.modified,
        };
        mask(&mut object);
        object
    }
}

/// Replaces the values of a Secret: the same value of one key by the same mask in all four states, so that a change can be seen
/// and nothing else.
fn mask(object: &mut LiveObject) {
    let states = [&mut object.target, &mut object.live, &mut object.normalized, &mut object.predicted];
    let mut states: Vec<&mut Value> = states.into_iter().flatten().collect();
    if !states.iter().any(|state| manifest::is_secret(state)) {
        return;
    }
    let mut known: BTreeMap<(String, String), String> = BTreeMap::new();
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for state in &mut states {
        manifest::drop_stray_values(state);
        for field in ["data", "stringData"] {
            let Some(Value::Object(values)) = state.get_mut(field) else { continue };
            for (name, value) in values.iter_mut() {
                let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
                let mask = known.entry((name.clone(), text)).or_insert_with(|| {
                    let count = counts.entry(name.clone()).or_default();
                    *count += 1;
                    format!("{MASK}{}", "+".repeat(*count - 1))
                });
                *value = Value::from(mask.as_str());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use windlass_protocol::json;

    use super::*;

    fn secret(a: &str) -> Option<Value> {
        Some(json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s"}, "data": {"a": a, "b": "same"}}))
    }

    #[test]
    fn secrets_show_only_whether_a_value_changes() {
        let (target, live) = (secret("new"), secret("old"));
        let mut object =
            LiveObject { target, predicted: secret("new"), normalized: live.clone(), live, ..LiveObject::default() };
        mask(&mut object);
        let text = serde_json::to_string(&object).unwrap();
        assert!(!text.contains("new") && !text.contains("old") && !text.contains("same"), "{text}");
        let value = |state: &Option<Value>, key: &str| json::text(state.as_ref().unwrap(), &["data", key]).to_owned();
        assert_ne!(value(&object.target, "a"), value(&object.live, "a"));
        assert_eq!(value(&object.target, "a"), value(&object.predicted, "a"));
        assert_eq!(value(&object.target, "b"), MASK);
        assert_eq!(value(&object.live, "b"), MASK);
    }
}
