//! Keeps the keys that controllers add to selectors.
//!
//! Argo Rollouts adds the hash of a ReplicaSet to a Service's selector, and AKS adds expressions to a webhook's. Server-side
//! apply replaces a selector as a whole, so a write must repeat those keys. A key that a user added is drift.

use serde_json::{Value, json};
use windlass_formats::json;
use windlass_model::ids::Digest;

use super::{
    DifferenceKind, FieldDifference,
    fields::{self, FieldManager},
    pointer_step,
};
use crate::{applied::AppliedRecord, takeover};

/// The names of the fields that are selectors.
pub(super) const SELECTORS: [&str; 5] =
    ["selector", "podSelector", "namespaceSelector", "objectSelector", "nodeSelector"];
/// The key that is kept even if a user or another tool was the last to write its selector.
const ROLLOUT_HASH: &str = "rollouts-pod-template-hash";
const LABELS: &str = "matchLabels";
const EXPRESSIONS: &str = "matchExpressions";
/// The depth to which selectors are searched. A CronJob's `nodeSelector` is the deepest built-in one, at 6.
const DEPTH_MAX: usize = 8;

/// One selector of an object.
struct Selector<'a> {
    /// The path in the `fieldsV1` format, which does not depend on the order of list elements.
    steps: Vec<String>,
    pointer: String,
    value: &'a Value,
}

/// One label or expression of a selector.
struct SelectorKey<'a> {
    /// `matchLabels` or `matchExpressions`, or `None` in a selector that is a plain map.
    field: Option<&'a str>,
    name: &'a str,
    value: &'a Value,
    /// The identity of the key within its object.
    id: String,
}

/// The selector keys of a live object that a user added. Only the first version with a key shows who added it.
#[derive(Clone, Debug, Default)]
pub(crate) struct SelectorHistory(Box<[String]>);

impl SelectorHistory {
    /// Returns the history after `live` has replaced the `previous` version of the object, if one is known.
    pub(crate) fn of(live: &Value, previous: Option<(&Self, impl FnOnce() -> Value)>) -> Self {
        let had_keys = previous.as_ref().is_some_and(|(history, _)| !history.0.is_empty());
        let found = if had_keys || takeover::entries(live).any(takeover::is_manual) { find(live) } else { Vec::new() };
        let previous =
            previous.filter(|_| !found.is_empty()).map(|(history, parse)| (history, selector_keys(&parse())));
        let mut manual = Vec::new();
        for selector in &found {
            let is_manual = |key: &SelectorKey<'_>| match &previous {
                Some((history, known)) if known.contains(&key.id) => history.0.contains(&key.id),
                None if key.name == ROLLOUT_HASH => false,
                Some(_) | None => {
                    let has = |is_such: fn(&Value) -> bool| selector.managers(key, live).any(|it| is_such(it.entry));
                    has(takeover::is_manual) && !has(takeover::is_controller)
                }
            };
            manual.extend(selector.keys().into_iter().filter(is_manual).map(|key| key.id));
        }
        Self(manual.into())
    }

    /// Adds the keys of controllers to the selectors that a write replaces as a whole. Returns whether there were any.
    pub(crate) fn keep(&self, desired: &mut Value, live: &Value, record: Option<&AppliedRecord>) -> bool {
        let mut has_kept = false;
        for_each_added_key(desired, live, |selector, key| {
            let is_atomic = fields::managers(live).map(|it| selector.node(it)).any(|it| it.is_known() && it.is_leaf());
            let is_kept = is_atomic && self.is_of_controller(selector, key, live, record);
            has_kept |= is_kept;
            is_kept
        });
        has_kept
    }

    /// Adds the keys of controllers and users to `desired`, so that a comparison finds only those that left the manifest.
    /// Returns a difference for each key of a user.
    pub(crate) fn compare(
        &self,
        desired: &mut Value,
        live: &Value,
        record: Option<&AppliedRecord>,
    ) -> Vec<FieldDifference> {
        let mut manual = Vec::new();
        for_each_added_key(desired, live, |selector, key| {
            let is_manual = self.0.contains(&key.id);
            if is_manual {
                let field = key.field.map(|field| format!("/{field}")).unwrap_or_default();
                manual.push(FieldDifference {
                    pointer: format!("{}{field}/{}", selector.pointer, pointer_step(key.name)),
                    digest: Digest::of(format!("{}\0{}", key.id, key.value).as_bytes()),
                    kind: DifferenceKind::ManualSelectorKey,
                    is_missing: false,
                });
            }
            is_manual || self.is_of_controller(selector, key, live, record)
        });
        manual
    }

    fn is_of_controller(
        &self,
        selector: &Selector<'_>,
        key: &SelectorKey<'_>,
        live: &Value,
        record: Option<&AppliedRecord>,
    ) -> bool {
        !self.0.contains(&key.id)
            && match record {
                Some(record) => !record.has_selector_key(&key.id),
                None => {
                    key.name == ROLLOUT_HASH || selector.managers(key, live).any(|it| takeover::is_controller(it.entry))
                }
            }
    }
}

/// Returns the identity of every selector key of an object.
pub(crate) fn selector_keys(object: &Value) -> Vec<String> {
    find(object).iter().flat_map(Selector::keys).map(|key| key.id).collect()
}

/// Calls `is_wanted` for each live key that the same selector of `desired` lacks, and adds the key if it returns true.
fn for_each_added_key(
    desired: &mut Value,
    live: &Value,
    mut is_wanted: impl FnMut(&Selector<'_>, &SelectorKey<'_>) -> bool,
) {
    for selector in find(live) {
        let own = find(desired).into_iter().find(|own| own.steps == selector.steps && own.value != selector.value);
        let Some(own) = own else { continue };
        let (known, pointer): (Vec<String>, String) = (own.keys().into_iter().map(|key| key.id).collect(), own.pointer);
        let Some(own) = desired.pointer_mut(&pointer) else { continue };
        for key in selector.keys().iter().filter(|key| !known.contains(&key.id) && is_wanted(&selector, key)) {
            match (key.field, own.get_mut(EXPRESSIONS)) {
                (Some(EXPRESSIONS), Some(Value::Array(expressions))) => expressions.push(key.value.clone()),
                (Some(EXPRESSIONS), _) => json::set(own, &[EXPRESSIONS], json!([key.value])),
                (Some(field), _) => json::set(own, &[field, key.name], key.value.clone()),
                (None, _) => json::set(own, &[key.name], key.value.clone()),
            }
        }
    }
}

/// Returns the selectors in an object's `spec` and webhooks. One inside any other list is a part of that list.
fn find(object: &Value) -> Vec<Selector<'_>> {
    let mut found = Vec::new();
    if let Some(spec) = object.get("spec") {
        search(spec, &mut vec!["spec"], &mut found);
    }
    for (index, webhook) in object.get("webhooks").and_then(Value::as_array).into_iter().flatten().enumerate() {
        for (name, value) in SELECTORS.iter().filter_map(|name| Some((name, webhook.get(name)?))) {
            let element = format!("k:{}", json!({"name": webhook.get("name")}));
            let steps = vec!["f:webhooks".to_owned(), element, format!("f:{name}")];
            found.push(Selector { steps, pointer: format!("/webhooks/{index}/{name}"), value });
        }
    }
    found
}

fn search<'a>(parent: &'a Value, path: &mut Vec<&'a str>, found: &mut Vec<Selector<'a>>) {
    for (name, value) in parent.as_object().into_iter().flatten().filter(|(_, value)| value.is_object()) {
        path.push(name);
        if SELECTORS.contains(&name.as_str()) {
            let steps = path.iter().map(|name| format!("f:{name}")).collect();
            let pointer = path.iter().map(|name| format!("/{}", pointer_step(name))).collect();
            found.push(Selector { steps, pointer, value });
        } else if path.len() < DEPTH_MAX {
            search(value, path, found);
        }
        path.pop();
    }
}

impl<'a> Selector<'a> {
    fn keys(&self) -> Vec<SelectorKey<'a>> {
        let mut keys = Vec::new();
        let mut add = |field: Option<&'a str>, name: &'a str, value: &'a Value| {
            let id = format!("{}/{}/{name}", self.steps.join("/"), field.unwrap_or_default());
            keys.push(SelectorKey { field, name, value, id });
        };
        for (name, value) in self.value.as_object().into_iter().flatten() {
            match (name.as_str(), value) {
                (LABELS, Value::Object(labels)) => labels.iter().for_each(|(key, it)| add(Some(LABELS), key, it)),
                (EXPRESSIONS, Value::Array(items)) => {
                    items.iter().for_each(|item| add(Some(EXPRESSIONS), json::text(item, &["key"]), item));
                }
                (_, Value::String(_)) => add(None, name, value),
                _ => {}
            }
        }
        keys
    }

    fn node<'m>(&self, manager: FieldManager<'m>) -> fields::OwnedFields<'m> {
        self.steps.iter().fold(manager.fields, |fields, step| fields.step(step))
    }

    /// Returns the managers that own a key, or the atomic value that contains it.
    fn managers<'m>(&self, key: &SelectorKey<'_>, live: &'m Value) -> impl Iterator<Item = FieldManager<'m>> {
        fields::managers(live).filter(move |manager| {
            let descend = |node: fields::OwnedFields<'m>, name| if node.is_leaf() { node } else { node.child(name) };
            key.field.into_iter().chain([key.name]).fold(self.node(*manager), descend).is_known()
        })
    }
}
