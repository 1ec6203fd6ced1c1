//! Generates the edits that change one field of a manifest.
//!
//! The generator knows no schema, so it shares no assumption with the product. An API server rejects some of the edits.

use std::{collections::BTreeSet, fmt};

use serde_json::{Value, json};

/// The fields that identify an object, and that are therefore never edited.
const IDENTITY: [&str; 6] = ["", "/apiVersion", "/kind", "/metadata", "/metadata/name", "/metadata/namespace"];

/// The units that have a smaller one, each with that unit and the factor.
const UNITS: [(&str, &str, u64); 3] = [("Gi", "Mi", 1024), ("Mi", "Ki", 1024), ("h", "m", 60)];

/// The way in which an edit changes its field.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum EditKind {
    Add,
    Remove,
    /// The field becomes `false`, `0`, an empty value or null.
    Zero,
    /// The first two items of a list are swapped.
    Reorder,
    Change,
    /// The field gets a value that a tolerant comparison takes for the old one, such as "1.10" for "1.1".
    LookAlike,
}

/// A manifest before and after the change of one field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Edit {
    pub kind: EditKind,
    /// The JSON pointer of the field or list item.
    pub pointer: String,
    /// The value of the field before the edit, or `None` if it is absent.
    pub old: Option<Value>,
    /// The value of the field after the edit, or `None` if it is absent.
    pub new: Option<Value>,
    pub before: Value,
    pub after: Value,
}

impl Edit {
    /// Returns the edit that adds a field to a map, or `None` if the map is missing or already has the field.
    #[must_use]
    pub fn adding(manifest: &Value, pointer: &str, value: Value) -> Option<Self> {
        let is_absent = manifest.pointer(pointer).is_none() && manifest.pointer(split(pointer).0)?.is_object();
        Self::setting(EditKind::Add, manifest, pointer, Some(value)).filter(|_| is_absent)
    }

    /// Returns the edit that undoes this one.
    #[must_use]
    pub fn reversed(&self) -> Self {
        let Self { kind, pointer, old, new, before, after } = self.clone();
        let kind = match kind {
            EditKind::Add => EditKind::Remove,
            EditKind::Remove => EditKind::Add,
            EditKind::Zero => EditKind::Change,
            EditKind::Reorder | EditKind::Change | EditKind::LookAlike => kind,
        };
        Self { kind, pointer, old: new, new: old, before: after, after: before }
    }

    /// Returns the edit that replaces or removes a value, or `None` if that changes nothing.
    fn setting(kind: EditKind, manifest: &Value, pointer: &str, new: Option<Value>) -> Option<Self> {
        let (mut after, (parent, step)) = (manifest.clone(), split(pointer));
        match (after.pointer_mut(parent)?, new.clone()) {
            (Value::Object(fields), Some(value)) => drop(fields.insert(step, value)),
            (Value::Object(fields), None) => drop(fields.remove(&step)),
            (Value::Array(items), Some(value)) => *items.get_mut(step.parse::<usize>().ok()?)? = value,
            (Value::Array(items), None) => drop(items.remove(step.parse().ok().filter(|at| *at < items.len())?)),
            _ => return None,
        }
        let (old, before) = (manifest.pointer(pointer).cloned(), manifest.clone());
        (before != after).then(|| Self { kind, pointer: pointer.to_owned(), old, new, before, after })
    }
}

impl fmt::Display for Edit {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [old, new] = [&self.old, &self.new].map(|value| match value {
            Some(Value::Object(fields)) if !fields.is_empty() => "{...}".to_owned(),
            Some(Value::Array(items)) if !items.is_empty() => "[...]".to_owned(),
            Some(value) => value.to_string(),
            None => String::new(),
        });
        let pointer = &self.pointer;
        match self.kind {
            EditKind::Add => write!(formatter, "add {pointer}: {new}"),
            EditKind::Remove => write!(formatter, "remove {pointer}: {old}"),
            EditKind::Reorder => write!(formatter, "reorder {pointer}"),
            EditKind::Zero | EditKind::Change | EditKind::LookAlike => {
                write!(formatter, "change {pointer} from {old} to {new}")
            }
        }
    }
}

/// Returns the edits of every field and list item of a manifest, in a fixed order.
///
/// Each edit starts from `manifest`, except that a zero value is added to the manifest without that field. To add a
/// field with its own value, [reverse](Edit::reversed) its removal.
#[must_use]
pub fn edits(manifest: &Value) -> Vec<Edit> {
    let (mut all, mut pending) = (Vec::new(), vec![(String::new(), manifest)]);
    while let Some((pointer, value)) = pending.pop() {
        if !IDENTITY.contains(&pointer.as_str()) {
            all.extend(edits_of_field(manifest, &pointer, value));
        }
        let fields = value.as_object().into_iter().flatten();
        let fields = fields.map(|(name, inner)| (name.replace('~', "~0").replace('/', "~1"), inner));
        let items = value.as_array().into_iter().flatten().enumerate().map(|(at, inner)| (at.to_string(), inner));
        let children = Vec::from_iter(fields.chain(items).map(|(step, inner)| (format!("{pointer}/{step}"), inner)));
        pending.extend(children.into_iter().rev());
    }
    // For example, removing the only item of a list is the same as emptying the list.
    let mut seen = BTreeSet::new();
    all.retain(|edit| seen.insert(BTreeSet::from([edit.before.to_string(), edit.after.to_string()])));
    all
}

fn edits_of_field(manifest: &Value, pointer: &str, value: &Value) -> Vec<Edit> {
    let set = |kind, new: Option<Value>| Edit::setting(kind, manifest, pointer, Some(new?));
    let removal = Edit::setting(EditKind::Remove, manifest, pointer, None);
    let is_item = manifest.pointer(split(pointer).0).is_some_and(Value::is_array);
    let zero = (!is_item).then(|| zero_value(value));
    let addition = removal.as_ref().zip(zero.clone()).and_then(|(it, zero)| Edit::adding(&it.after, pointer, zero));
    // A template that has no entries for a map or a list renders null.
    let null = (!is_item && (value.is_object() || value.is_array())).then_some(Value::Null);
    let all = [
        removal,
        addition,
        set(EditKind::Zero, zero),
        set(EditKind::Zero, null),
        set(EditKind::Reorder, reordered(value)),
        set(EditKind::Change, changed(value)),
        set(EditKind::LookAlike, look_alike(value)),
    ];
    all.into_iter().flatten().collect()
}

/// Returns the pointer of a field's parent, and the field's name or index.
fn split(pointer: &str) -> (&str, String) {
    let (parent, step) = pointer.rsplit_once('/').unwrap_or_default();
    (parent, step.replace("~1", "/").replace("~0", "~"))
}

fn zero_value(value: &Value) -> Value {
    match value {
        Value::Null => Value::Null,
        Value::Bool(_) => json!(false),
        Value::Number(_) => json!(0),
        Value::String(_) => json!(""),
        Value::Array(_) => json!([]),
        Value::Object(_) => json!({}),
    }
}

fn reordered(value: &Value) -> Option<Value> {
    let mut items = value.as_array().filter(|items| items.len() > 1)?.clone();
    items.swap(0, 1);
    Some(Value::Array(items))
}

/// Returns a neighbouring value. A string changes its last digit if it has one, so that most formats stay valid.
fn changed(value: &Value) -> Option<Value> {
    match value {
        Value::Bool(flag) => Some(json!(!flag)),
        Value::Number(number) => match number.as_i64() {
            Some(integer) => Some(json!(integer.checked_add(1)?)),
            None => Some(json!(number.as_f64()? + 0.25)),
        },
        Value::String(text) => Some(json!(match text.rmatch_indices(|it: char| it.is_ascii_digit()).next() {
            Some((at, digit)) => format!("{}{}{}", &text[..at], digit.parse::<u8>().ok()? % 9 + 1, &text[at + 1..]),
            None => format!("{text}x"),
        })),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

fn look_alike(value: &Value) -> Option<Value> {
    let Some(text) = value.as_str() else { return value.is_number().then(|| json!(value.to_string())) };
    let (digits, unit) = text.split_at(text.find(|it: char| !it.is_ascii_digit()).unwrap_or(text.len()));
    let other = match (digits.parse::<u32>(), unit) {
        (Ok(_), "") => format!("{text}.0"),
        (Ok(_), _) if unit.starts_with('.') && text.parse::<f64>().is_ok() => format!("{text}0"),
        (Ok(number), "m") => (f64::from(number) / 1000.0).to_string(),
        (Ok(number), _) => {
            let (_, smaller, factor) = UNITS.iter().find(|(larger, ..)| *larger == unit)?;
            format!("{}{smaller}", u64::from(number) * factor)
        }
        (Err(_), "true") => "True".to_owned(),
        (Err(_), "false") => "False".to_owned(),
        (Err(_), _) => text.strip_suffix('\n')?.to_owned(),
    };
    Some(json!(other))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_field_gets_the_edits_of_its_type() {
        let manifest = json!({"kind": "A", "metadata": {"name": "a"}, "a/b": true, "list": ["1.1", 9]});
        let expected = [
            "remove /a~1b: true",
            "add /a~1b: false",
            "change /a~1b from true to false",
            "remove /list: [...]",
            "add /list: []",
            "change /list from [...] to []",
            "change /list from [...] to null",
            "reorder /list",
            r#"remove /list/0: "1.1""#,
            r#"change /list/0 from "1.1" to "1.2""#,
            r#"change /list/0 from "1.1" to "1.10""#,
            "remove /list/1: 9",
            "change /list/1 from 9 to 10",
            r#"change /list/1 from 9 to "9""#,
        ];
        assert_eq!(Vec::from_iter(edits(&manifest).iter().map(Edit::to_string)), expected);
    }

    #[test]
    fn an_edit_changes_only_its_field_and_can_be_reversed() {
        let [removal, addition, ..] = &edits(&json!({"a": 1, "b": 2}))[..] else { panic!("too few edits") };
        assert_eq!((&addition.before, &addition.after), (&json!({"b": 2}), &json!({"a": 0, "b": 2})));
        assert_eq!(Some(removal.reversed()), Edit::adding(&json!({"b": 2}), "/a", json!(1)));
        assert_eq!(Edit::adding(&removal.before, "/a", json!(3)), None);
    }

    #[test]
    fn look_alikes_have_the_same_meaning_in_some_format() {
        for (text, expected) in [("2", "2.0"), ("500m", "0.5"), ("1Gi", "1024Mi"), ("1h", "60m"), ("a\n", "a")] {
            assert_eq!(look_alike(&json!(text)), Some(json!(expected)));
        }
        assert_eq!(look_alike(&json!("10.0.0.0/8")), None);
    }
}
