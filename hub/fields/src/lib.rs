//! Field ownership for the hub's API: `metadata.managedFields` and server-side apply, as in Kubernetes.
//!
//! Every API write passes through this crate before it is proposed to Raft: [`record_update`] handles `PUT`, `POST` and
//! ordinary patches, and [`server_side_apply`] handles server-side apply. The algorithm follows sigs.k8s.io/structured-merge-diff
//! (package `merge`) and k8s.io/apimachinery/pkg/util/managedfields.
//!
//! This crate never does IO, reads a clock or stores an object. The caller supplies the time and the field manager.
//!
//! # Where decisions are made
//!
//! | decision | file |
//! |---|---|
//! | which manager owns a field | `lib.rs` |

mod set;
#[cfg(test)]
mod tests;
mod walk;

use serde_json::{Value, json};
use windlass_formats::json;
use windlass_model::{manifest::FIELD_MANAGER, schema::Schema};

pub use self::set::FieldSet;

/// Maximum number of `Update` entries in an object's `managedFields`. As in Kubernetes, the oldest entries are merged
/// into one when there are more.
const UPDATERS_MAX: usize = 10;
/// Manager name of the entry into which the oldest `Update` entries are merged.
const ANCIENT_CHANGES_MANAGER: &str = "ancient-changes";
/// Manager name for the fields that were set before the object had any `managedFields`, as in Kubernetes.
const BEFORE_FIRST_APPLY_MANAGER: &str = "before-first-apply";
/// Manager name for the fields that [`claim`] assigns to a parent that has not written the object yet. The sync engine regards
/// this manager's fields as inherited, and the parent's first apply takes them over.
const PREDECESSOR_MANAGER: &str = "argocd-controller";
const MANAGED_FIELDS_PATH: &[&str] = &["metadata", "managedFields"];
/// Identity and server-set fields, which are never attributed to a field manager.
const UNOWNED: &[&[&str]] = &[
    &["f:apiVersion"],
    &["f:kind"],
    &["f:metadata", "f:name"],
    &["f:metadata", "f:namespace"],
    &["f:metadata", "f:creationTimestamp"],
    &["f:metadata", "f:selfLink"],
    &["f:metadata", "f:uid"],
    &["f:metadata", "f:generation"],
    &["f:metadata", "f:generateName"],
    &["f:metadata", "f:managedFields"],
    &["f:metadata", "f:resourceVersion"],
    &["f:metadata", "f:deletionTimestamp"],
    &["f:metadata", "f:deletionGracePeriodSeconds"],
];

/// The part of an object that a write can change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteScope {
    /// Everything except `status`, for kinds that have a status subresource.
    Main,
    /// The whole object, for kinds without a status subresource.
    Whole,
    /// Only `status`.
    Status,
}

/// The field manager and context of a write. They select the `managedFields` entry that the write updates.
#[derive(Clone, Copy, Debug)]
pub struct FieldWriter<'a> {
    /// Name of the field manager.
    pub manager: &'a str,
    /// `apiVersion` of the object.
    pub api_version: &'a str,
    /// The part of the object that the write can change.
    pub scope: WriteScope,
    /// Time of the write in RFC 3339 format.
    pub time: &'a str,
}

/// A server-side apply conflict: the request would change a field that another manager owns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Conflict {
    /// The owning manager, formatted as in Kubernetes' error message, for example `"kubectl" using v1`.
    pub manager: String,
    /// Path of the conflicting field, for example `.spec.source.path`.
    pub path: String,
}

/// One entry of `metadata.managedFields`.
#[derive(Clone, Debug)]
struct ManagedFieldsEntry {
    manager: String,
    applies: bool,
    api_version: String,
    subresource: String,
    time: String,
    fields: FieldSet,
}

/// Updates `managedFields` in `new` so that `author` owns the fields that a create, update or patch changes.
///
/// If the client sent `managedFields` entries, they replace the stored ones. As in Kubernetes, sending an empty list
/// clears all entries.
pub fn record_update(schema: &Schema, old: Option<&Value>, new: &mut Value, author: &FieldWriter<'_>) {
    let sent = json::remove(new, MANAGED_FIELDS_PATH);
    if sent.as_ref().is_some_and(clears) {
        return;
    }
    let mut entries = sent.as_ref().map(entries).unwrap_or_default();
    if entries.is_empty() {
        entries = old.map(entries_of).unwrap_or_default();
        if old.is_some() && entries.is_empty() {
            // Ownership is not tracked for this object yet. The first apply attributes its fields to `BEFORE_FIRST_APPLY_MANAGER`.
            return;
        }
    }
    let nothing = json!({});
    let mut before = old.cloned().unwrap_or(nothing);
    json::remove(&mut before, MANAGED_FIELDS_PATH);
    let differences = walk::compare(schema, &before, new);
    let changed = ownable_fields(differences.added.union(&differences.modified), author.scope);
    let removed = ownable_fields(differences.removed, author.scope);
    for entry in entries.iter_mut().filter(|entry| !(entry.is_of(author, false))) {
        entry.fields = entry.fields.difference(&changed).difference(&removed);
    }
    let mine = entries.iter().position(|entry| entry.is_of(author, false));
    let fields = mine.and_then(|mine| entries.get(mine)).map(|entry| entry.fields.clone()).unwrap_or_default();
    set_entry(&mut entries, author, false, fields.difference(&removed).union(&changed));
    store(new, entries);
}

/// Applies `config` to the `live` object with server-side apply, and returns the result with updated `managedFields`.
///
/// # Errors
/// Returns a [`Conflict`] for each changed field that another manager owns, unless `force` is set.
pub fn server_side_apply(
    schema: &Schema,
    live: Option<&Value>,
    config: &Value,
    author: &FieldWriter<'_>,
    force: bool,
) -> Result<Value, Vec<Conflict>> {
    let mut config = config.clone();
    json::remove(&mut config, MANAGED_FIELDS_PATH);
    if let (WriteScope::Main, Some(config)) = (author.scope, config.as_object_mut()) {
        config.remove("status");
    }
    let mut before = live.cloned().unwrap_or_else(|| json!({}));
    let mut entries = entries_of(&before);
    json::remove(&mut before, MANAGED_FIELDS_PATH);
    if live.is_some() && entries.is_empty() {
        let all = walk::compare(schema, &json!({}), &before).added;
        let before = FieldWriter { manager: BEFORE_FIRST_APPLY_MANAGER, scope: WriteScope::Whole, ..*author };
        set_entry(&mut entries, &before, false, ownable_fields(all, author.scope));
    }
    let configured = ownable_fields(walk::fields(schema, &config), author.scope);
    let mut last = entries.iter().find(|entry| entry.is_of(author, true)).map(|entry| entry.fields.clone());
    let predecessor = FieldWriter { manager: PREDECESSOR_MANAGER, ..*author };
    for entry in entries.extract_if(.., |entry| author.manager == FIELD_MANAGER && entry.is_of(&predecessor, true)) {
        last = Some(last.unwrap_or_default().union(&entry.fields));
    }
    set_entry(&mut entries, author, true, configured);
    let mut merged = walk::merge(schema, &before, &config);
    let all = entries.iter().fold(FieldSet::default(), |all, entry| all.union(&entry.fields));
    walk::prune(schema, &mut merged, &last.unwrap_or_default(), &all);
    let differences = walk::compare(schema, &before, &merged);
    let changed = differences.added.union(&differences.modified);
    let mut conflicts = Vec::new();
    for entry in entries.iter_mut().filter(|entry| !entry.is_of(author, true)) {
        let contested = entry.fields.intersection(&changed);
        let manager = entry.describe();
        conflicts.extend(contested.paths().into_iter().map(|path| Conflict { manager: manager.clone(), path }));
        entry.fields = entry.fields.difference(&contested).difference(&differences.removed);
    }
    if !conflicts.is_empty() && !force {
        return Err(conflicts);
    }
    store(&mut merged, entries);
    Ok(merged)
}

/// Returns the `managedFields` in which a parent alone owns the fields that other writers have updated to the values of its
/// `config`, or `None` if there are no such fields. An apply that omits one of them then removes it.
#[must_use]
pub fn claim(schema: &Schema, live: &Value, config: &Value) -> Option<Value> {
    let (mut entries, mut before) = (entries_of(live), live.clone());
    json::remove(&mut before, MANAGED_FIELDS_PATH);
    let differences = walk::compare(schema, &before, &walk::merge(schema, &before, config));
    let configured = ownable_fields(walk::fields(schema, config), WriteScope::Main);
    let equal = configured.difference(&differences.added.union(&differences.modified));
    // The time of the newest of those writes stays visible.
    let mut time = None;
    for entry in entries.iter_mut().filter(|it| !it.applies && it.subresource.is_empty() && it.manager != FIELD_MANAGER)
    {
        if !entry.fields.intersection(&equal).is_empty() {
            entry.fields = entry.fields.outside(&equal);
            time = time.max(Some(entry.time.clone()));
        }
    }
    let time = time?;
    let is_written = entries.iter().any(|entry| entry.manager == FIELD_MANAGER);
    let manager = if is_written { FIELD_MANAGER } else { PREDECESSOR_MANAGER };
    let api_version = json::text(live, &["apiVersion"]);
    let author = FieldWriter { manager, api_version, scope: WriteScope::Main, time: &time };
    let owned = entries.iter().find(|entry| entry.is_of(&author, true)).map(|entry| entry.fields.union(&equal));
    set_entry(&mut entries, &author, true, owned.unwrap_or(equal));
    store(&mut before, entries);
    json::remove(&mut before, MANAGED_FIELDS_PATH)
}

/// Returns whether two objects are equal when the timestamps and order of their `managedFields` entries are ignored.
#[must_use]
pub fn equal_ignoring_timestamps(one: &Value, other: &Value) -> bool {
    let timeless = |object: &Value| {
        let mut object = object.clone();
        if let Some(Value::Array(entries)) = object.pointer_mut("/metadata/managedFields") {
            entries.iter_mut().filter_map(Value::as_object_mut).for_each(|entry| {
                entry.remove("time");
            });
            entries.sort_by_key(Value::to_string);
        }
        object
    };
    timeless(one) == timeless(other)
}

/// Formats apply conflicts with the same message as the Kubernetes API server.
#[must_use]
pub fn conflict_message(conflicts: &[Conflict]) -> String {
    let mut managers: std::collections::BTreeMap<&str, Vec<&str>> = std::collections::BTreeMap::new();
    for conflict in conflicts {
        managers.entry(&conflict.manager).or_default().push(&conflict.path);
    }
    let sentences = managers.iter().map(|(manager, paths)| match paths.as_slice() {
        [path] => format!("conflict with {manager}: {path}"),
        paths => {
            let paths: String = paths.iter().map(|path| format!("\n- {path}")).collect();
            format!("conflicts with {manager}:{paths}")
        }
    });
    let plural = if conflicts.len() == 1 { "" } else { "s" };
    let sentences: Vec<String> = sentences.collect();
    format!("Apply failed with {} conflict{plural}: {}", conflicts.len(), sentences.join("\n"))
}

/// Returns the fields of `set` that a write to the given part of an object can own.
fn ownable_fields(mut set: FieldSet, half: WriteScope) -> FieldSet {
    for path in UNOWNED {
        set.remove(path);
    }
    match half {
        WriteScope::Whole => {}
        WriteScope::Main => set.remove(&["f:status"]),
        WriteScope::Status => set.children.retain(|element, _| element == "f:status"),
    }
    set.member = false;
    if let Some(metadata) = set.children.get_mut("f:metadata") {
        metadata.member = false;
        if metadata.is_empty() {
            set.children.remove("f:metadata");
        }
    }
    set
}

fn set_entry(entries: &mut Vec<ManagedFieldsEntry>, author: &FieldWriter<'_>, applies: bool, fields: FieldSet) {
    match entries.iter_mut().find(|entry| entry.is_of(author, applies)) {
        Some(entry) if entry.fields == fields => {}
        Some(entry) => {
            entry.fields = fields;
            author.time.clone_into(&mut entry.time);
        }
        None => entries.push(ManagedFieldsEntry {
            manager: author.manager.to_owned(),
            applies,
            api_version: author.api_version.to_owned(),
            subresource: subresource(author.scope).to_owned(),
            time: author.time.to_owned(),
            fields,
        }),
    }
}

const fn subresource(half: WriteScope) -> &'static str {
    match half {
        WriteScope::Status => "status",
        WriteScope::Main | WriteScope::Whole => "",
    }
}

/// Returns whether the `managedFields` value that a client sent means "clear all entries": `[]` or `[{}]`.
fn clears(sent: &Value) -> bool {
    sent.as_array().is_some_and(|list| match list.as_slice() {
        [] => true,
        [one] => one.as_object().is_some_and(serde_json::Map::is_empty),
        _ => false,
    })
}

fn entries_of(object: &Value) -> Vec<ManagedFieldsEntry> {
    json::at(object, MANAGED_FIELDS_PATH).map(entries).unwrap_or_default()
}

/// Parses a `managedFields` list. Returns no entries if any of them is malformed.
fn entries(list: &Value) -> Vec<ManagedFieldsEntry> {
    let read = |entry: &Value| {
        let text = |field: &str| json::text(entry, &[field]).to_owned();
        Some(ManagedFieldsEntry {
            manager: text("manager"),
            applies: match json::text(entry, &["operation"]) {
                "Apply" => true,
                "Update" => false,
                _ => return None,
            },
            api_version: text("apiVersion"),
            subresource: text("subresource"),
            time: text("time"),
            fields: FieldSet::from_fields(entry.get("fieldsV1")?)?,
        })
    };
    list.as_array().and_then(|list| list.iter().map(read).collect()).unwrap_or_default()
}

fn store(object: &mut Value, mut entries: Vec<ManagedFieldsEntry>) {
    entries.retain(|entry| !entry.fields.is_empty());
    merge_oldest_updates(&mut entries);
    entries.sort_by(|one, other| {
        let key = |entry: &ManagedFieldsEntry| {
            (!entry.applies, entry.time.clone(), entry.manager.clone(), entry.subresource.clone())
        };
        key(one).cmp(&key(other))
    });
    if entries.is_empty() {
        json::remove(object, MANAGED_FIELDS_PATH);
        return;
    }
    json::set(object, MANAGED_FIELDS_PATH, Value::Array(entries.iter().map(ManagedFieldsEntry::value).collect()));
}

/// Merges the oldest `Update` entries into one so that at most [`UPDATERS_MAX`] remain.
fn merge_oldest_updates(entries: &mut Vec<ManagedFieldsEntry>) {
    let updaters = entries.iter().filter(|entry| !entry.applies).count();
    if updaters <= UPDATERS_MAX {
        return;
    }
    entries.sort_by(|one, other| (one.applies, &one.time).cmp(&(other.applies, &other.time)));
    let old: Vec<ManagedFieldsEntry> = entries.drain(..=updaters - UPDATERS_MAX).collect();
    let Some(newest) = old.last().cloned() else { return };
    let fields = old.iter().fold(FieldSet::default(), |all, entry| all.union(&entry.fields));
    entries.push(ManagedFieldsEntry {
        manager: ANCIENT_CHANGES_MANAGER.to_owned(),
        subresource: String::new(),
        fields,
        ..newest
    });
}

impl ManagedFieldsEntry {
    fn is_of(&self, author: &FieldWriter<'_>, applies: bool) -> bool {
        self.applies == applies
            && self.manager == author.manager
            && self.api_version == author.api_version
            && self.subresource == subresource(author.scope)
    }

    fn describe(&self) -> String {
        let mut text = format!("{:?}", self.manager);
        if !self.subresource.is_empty() {
            text += &format!(" with subresource {:?}", self.subresource);
        }
        if self.applies {
            return text;
        }
        text + &format!(" using {}", self.api_version)
    }

    fn value(&self) -> Value {
        let mut value = json!({
            "manager": self.manager, "operation": if self.applies { "Apply" } else { "Update" },
            "apiVersion": self.api_version, "fieldsType": "FieldsV1", "fieldsV1": self.fields.to_fields(),
        });
        for (field, text) in [("time", &self.time), ("subresource", &self.subresource)] {
            if !text.is_empty() {
                json::set(&mut value, &[field], json!(text));
            }
        }
        value
    }
}
