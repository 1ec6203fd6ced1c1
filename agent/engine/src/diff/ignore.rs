//! Implements `ignoreDifferences`, from the Application and from `argocd-cm`: fields that are excluded from the
//! comparison.

use serde_json::{Map, Value};
use windlass_formats::{
    glob::{self, Dialect},
    json,
};
use windlass_model::manifest::ResourceKey;

use super::fields::{self, OwnedFields};
use crate::{extension::Extension, takeover::EarlierFields};

/// The prefix of the error message for a jq path expression that fails.
const IGNORE_FAILED: &str = "jqPathExpressions ";

/// All `ignoreDifferences` rules that apply to one Application.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct IgnoreRules {
    rules: Vec<Rule>,
}

/// One entry of `ignoreDifferences[]`.
#[derive(Clone, Debug, Default, PartialEq)]
struct Rule {
    group: String,
    kind: String,
    name: String,
    namespace: String,
    ignored: IgnoredFields,
}

/// The fields to ignore in one object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IgnoredFields {
    pub pointers: Vec<String>,
    /// The `jqPathExpressions` that select ignored fields.
    pub expressions: Vec<String>,
    /// The field managers whose fields are ignored (`managedFieldsManagers`).
    pub managers: Vec<String>,
}

impl IgnoreRules {
    /// Parses `ignoreDifferences` entries. Values that are not strings are skipped, because the hub has already
    /// validated the Application.
    #[must_use]
    pub fn new<'a>(entries: impl IntoIterator<Item = &'a Value>) -> Self {
        Self { rules: entries.into_iter().map(rule).collect() }
    }

    /// Returns the fields to ignore in the object with this key.
    #[must_use]
    pub fn of(&self, key: &ResourceKey) -> IgnoredFields {
        let mut all = IgnoredFields::default();
        let any = |pattern: &str, text: &str| pattern.is_empty() || pattern == text;
        for rule in &self.rules {
            let fits = |pattern: &str, text: &str| glob::matches(pattern, text, Dialect::Text);
            let kind = fits(&rule.group, &key.group) && fits(&rule.kind, &key.kind);
            if kind && any(&rule.name, &key.name) && any(&rule.namespace, &key.namespace) {
                all.pointers.extend(rule.ignored.pointers.iter().cloned());
                all.expressions.extend(rule.ignored.expressions.iter().cloned());
                all.managers.extend(rule.ignored.managers.iter().cloned());
            }
        }
        all
    }
}

fn rule(entry: &Value) -> Rule {
    let text = |key: &str| json::text(entry, &[key]).to_owned();
    let list = |key: &str| {
        let items = entry.get(key).and_then(Value::as_array);
        items.into_iter().flatten().filter_map(Value::as_str).map(str::to_owned).collect()
    };
    let ignored = IgnoredFields {
        pointers: list("jsonPointers"),
        expressions: list("jqPathExpressions"),
        managers: list("managedFieldsManagers"),
    };
    Rule { group: text("group"), kind: text("kind"), name: text("name"), namespace: text("namespace"), ignored }
}

impl IgnoredFields {
    /// Returns whether no field is ignored.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.pointers.is_empty() && self.expressions.is_empty() && self.managers.is_empty()
    }

    /// Returns the result of [`EarlierFields::to_reclaim`] for the fields that are not ignored. If a jq expression fails, which the
    /// comparison reports, no field is reclaimed.
    pub(crate) fn fields_to_reclaim(
        &self,
        mut live: Value,
        manifest: &Value,
        (displaced, is_in_cluster): (Option<&Value>, bool),
        extension: &dyn Extension,
    ) -> Option<Value> {
        if !self.is_empty() {
            self.strip(&mut live.clone(), &mut live, extension).ok()?;
        }
        EarlierFields::of(&live, manifest, is_in_cluster).to_reclaim(&live, manifest, displaced)
    }

    /// Removes the ignored fields from the manifest and from the live object.
    ///
    /// # Errors
    /// Returns a message if a jq expression fails. The other rules are still applied.
    pub fn strip(&self, desired: &mut Value, live: &mut Value, extension: &dyn Extension) -> Result<(), String> {
        for manager in &self.managers {
            let original = live.clone();
            for owned in fields::owned_by(&original, manager) {
                remove_owned(desired, owned, 0);
                remove_owned(live, owned, 0);
            }
        }
        for pointer in &self.pointers {
            remove(desired, pointer);
            remove(live, pointer);
            forget_owned(live, pointer);
        }
        let mut result = Ok(());
        for expression in &self.expressions {
            for side in [&mut *desired, &mut *live] {
                match selected(expression, side, extension) {
                    Ok(pointers) => pointers.iter().for_each(|pointer| remove(side, pointer)),
                    Err(error) => result = Err(error),
                }
            }
        }
        result
    }
}

/// Returns the JSON pointers that a jq expression selects, in reverse order, so that removing a list element does not
/// shift the remaining pointers.
pub(super) fn selected(expression: &str, object: &Value, extension: &dyn Extension) -> Result<Vec<String>, String> {
    let mut pointers = match extension.paths(expression, object) {
        Ok(pointers) => pointers,
        // jq quotes its input, and the expression can put any part of the object into the error.
        Err(_)
            if windlass_model::manifest::is_secret(object) || windlass_model::secrets::has_decrypted_values(object) =>
        {
            return Err(format!(
                "{IGNORE_FAILED}{expression:?}: the jq expression failed; its error is hidden because \
                 the resource is a Secret"
            ));
        }
        Err(error) => return Err(format!("{IGNORE_FAILED}{expression:?}: {error}")),
    };
    let steps = |pointer: &String| -> Vec<(usize, String)> {
        pointer.split('/').map(|step| (step.parse().unwrap_or(0), step.to_owned())).collect()
    };
    pointers.sort_by_cached_key(steps);
    pointers.dedup();
    pointers.reverse();
    Ok(pointers)
}

/// Removes the field or list element at a JSON pointer.
pub(crate) fn remove(value: &mut Value, pointer: &str) {
    let Some((parent, last)) = pointer.rsplit_once('/') else { return };
    let last = last.replace("~1", "/").replace("~0", "~");
    match value.pointer_mut(parent) {
        Some(Value::Object(map)) => {
            map.remove(&last);
        }
        Some(Value::Array(items)) => {
            if let Ok(index) = last.parse::<usize>()
                && index < items.len()
            {
                items.remove(index);
            }
        }
        _ => {}
    }
}

/// Removes an ignored field from `managedFields` too. Otherwise the comparison would report it as an owned field that
/// must be removed.
fn forget_owned(live: &mut Value, pointer: &str) {
    let entries = live.get_mut("metadata").and_then(|metadata| metadata.get_mut("managedFields"));
    for entry in entries.and_then(Value::as_array_mut).into_iter().flatten() {
        let steps: Vec<&str> = pointer.split('/').skip(1).collect();
        let Some((last, parents)) = steps.split_last() else { continue };
        let key = |step: &str| format!("f:{}", step.replace("~1", "/").replace("~0", "~"));
        let fields = entry.get_mut("fieldsV1");
        let parent = parents.iter().try_fold(fields, |place, step| place.map(|place| place.get_mut(key(step))));
        if let Some(Some(Value::Object(map))) = parent {
            map.remove(&key(last));
        }
    }
}

/// Removes from `value` the leaf fields that `owned` lists.
pub(super) fn remove_owned(value: &mut Value, owned: OwnedFields<'_>, depth: usize) {
    if depth > crate::normalize::DEPTH_MAX {
        return;
    }
    match value {
        Value::Object(map) => {
            let keys: Vec<String> = owned.keys().map(str::to_owned).collect();
            for key in keys {
                let child = owned.child(&key);
                if child.is_leaf() {
                    map.remove(&key);
                } else if let Some(value) = map.get_mut(&key) {
                    remove_owned(value, child, depth + 1);
                }
            }
        }
        Value::Array(items) => {
            for (key, below) in owned.elements() {
                if let Some(item) = items.iter_mut().find(|item| has_key(item, &key)) {
                    remove_owned(item, below, depth + 1);
                }
            }
            let members: Vec<Value> = owned.members().collect();
            items.retain(|item| !members.contains(item));
        }
        _ => {}
    }
}

pub(super) fn has_key(item: &Value, key: &Map<String, Value>) -> bool {
    key.iter().all(|(field, value)| item.get(field) == Some(value))
}
