//! Merges one object of the input into the hub's object, given a fingerprint of the input that was imported last.
//!
//! Invariants: a field that is unchanged in the input keeps the hub's value, and a field that either side has removed since the
//! last import is absent afterwards. If both sides have changed a value, the input's applies. The credentials of a
//! repository stay with their URL.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use windlass_hub_core::app_of_apps::{TRUSTED_PROJECTS, UNTRUSTED_PROJECTS};
use windlass_model::{
    ids::Digest,
    manifest,
    resource::{Kind, SECRET_TYPE_LABEL},
};

const RBAC_CONFIG_MAP: &str = "argocd-rbac-cm";
/// The prefix of the settings that only a hub has.
const HUB_KEY_PREFIX: &str = "windlass.";
/// The lists of an AppProject that restrict nothing when they are empty. Merging their items could empty them.
const OPTIONAL_LIMITS: [&str; 2] = ["namespaceResourceWhitelist", "signatureKeys"];
/// The lists of an AppProject whose items take permissions away.
const DENYING_LISTS: [&str; 3] = ["clusterResourceBlacklist", "namespaceResourceBlacklist", "syncWindows"];
/// The keys of a repository Secret that are merged even if its URL differs.
const URL_INDEPENDENT_KEYS: [&str; 2] = ["name", "project"];

/// One of the two objects of a merge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MergeSide {
    Input,
    Hub,
}

/// The knowledge about the last import of an object.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Baseline<'a> {
    /// The fingerprint of the imported value, or `None` if the input did not have the field.
    Recorded(Option<&'a Value>),
    /// The object was never imported. The input replaces its spec, and the hub's other fields stay.
    First,
    /// The object was imported without a record. A permission that only one side has may have been revoked on the other, so
    /// it is dropped.
    Unrecorded,
    /// The input replaces the spec and the data, except for the settings that only a hub has.
    Overwrite,
}

/// A decision about one field that the user must know of.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldNote {
    pub field: String,
    pub decision: FieldDecision,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FieldDecision {
    Overwritten,
    NotRestored,
    Removed,
    Shortened,
    Kept,
    Withheld,
    OtherUrl,
}

impl FieldDecision {
    pub const fn explanation(self) -> &'static str {
        match self {
            Self::Overwritten => "was also changed on the hub, and gets the value of the input",
            Self::NotRestored => "has changed in the input, but stays removed on the hub",
            Self::Removed => "is removed, because the input does not have it",
            Self::Shortened => "gets the list of the input, which has fewer items",
            Self::Kept => "stays, although the input does not have it",
            Self::OtherUrl => {
                "is not merged, because the input and the hub have different URLs, and credentials stay with their URL"
            }
            Self::Withheld => {
                "is not added, because it may have been revoked after an earlier import; add it on the hub, or pass \
                 --overwrite"
            }
        }
    }
}

/// The way in which a value is divided into parts that are merged separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shape {
    Whole,
    Map,
    /// A list whose order has no meaning.
    Items,
    /// A list of objects that are identified by their `name`.
    Named,
    /// A string with this separator between its parts.
    Text(&'static str),
}

impl Shape {
    fn split(self, value: Option<&Value>) -> Vec<(String, Value)> {
        let Some(value) = value else { return Vec::new() };
        let items = value.as_array().into_iter().flatten();
        match self {
            Self::Whole => Vec::new(),
            Self::Map => value.as_object().cloned().into_iter().flatten().collect(),
            Self::Items => {
                items.map(|it| (it.as_str().map_or_else(|| it.to_string(), str::to_owned), it.clone())).collect()
            }
            Self::Named => {
                items.map(|it| (windlass_formats::json::text(it, &["name"]).to_owned(), it.clone())).collect()
            }
            Self::Text(separator) => {
                let parts = value.as_str().unwrap_or_default().split(separator).map(str::trim);
                parts.filter(|part| !part.is_empty()).map(|part| (part.to_owned(), json!(part))).collect()
            }
        }
    }

    fn join(self, parts: Vec<(String, Value)>) -> Value {
        match self {
            Self::Whole | Self::Map => Value::Object(parts.into_iter().collect()),
            Self::Items | Self::Named => parts.into_iter().map(|(_, value)| value).collect(),
            Self::Text(separator) => json!(Vec::from_iter(parts.into_iter().map(|(part, _)| part)).join(separator)),
        }
    }
}

/// The position in one object.
struct Merger<'a> {
    kind: Kind,
    name: &'a str,
    /// Whether the object has the label of repository and cluster Secrets.
    has_secret_type: bool,
    path: Vec<String>,
    notes: Vec<FieldNote>,
}

/// Returns a digest of each separately merged part of an object. It contains no value.
pub(crate) fn fingerprint(kind: Kind, object: &Value) -> Value {
    Merger::new(kind, object).fingerprint(object)
}

/// Returns the object that the hub should have.
pub(crate) fn merge(kind: Kind, base: Baseline<'_>, input: &Value, hub: &Value) -> (Value, Vec<FieldNote>) {
    let mut merger = Merger::new(kind, input);
    let merged = merger.merge(base, Some(input), Some(hub));
    (merged.unwrap_or_else(|| hub.clone()), merger.notes)
}

fn digest(text: &str) -> String {
    Digest::of(text.as_bytes()).short()
}

impl<'a> Merger<'a> {
    fn new(kind: Kind, object: &'a Value) -> Self {
        let has_secret_type = kind == Kind::Secret && manifest::label(object, SECRET_TYPE_LABEL).is_some();
        Self { kind, name: manifest::name(object), has_secret_type, path: Vec::new(), notes: Vec::new() }
    }

    fn segments(&self) -> Vec<&str> {
        self.path.iter().map(String::as_str).collect()
    }

    fn shape(&self, value: &Value) -> Shape {
        let is_policy = |key: &str| self.name == RBAC_CONFIG_MAP && key.starts_with("policy.") && key.ends_with(".csv");
        match (self.kind, self.segments().as_slice(), value) {
            // A name from one side and a URL from the other would be no valid destination.
            (_, ["spec", .., "destination"], _) => Shape::Whole,
            (_, _, Value::Object(_)) if !self.is_in_items() => Shape::Map,
            (Kind::AppProject, ["spec", "roles"], Value::Array(_)) => Shape::Named,
            (Kind::AppProject, ["spec", field], _) if OPTIONAL_LIMITS.contains(field) => Shape::Whole,
            (Kind::AppProject, ["spec", _] | ["spec", "roles", _, _], Value::Array(_))
            | (_, ["metadata", "finalizers"], Value::Array(_)) => Shape::Items,
            (Kind::ConfigMap, ["data", key], Value::String(_)) if is_policy(key) => Shape::Text("\n"),
            (Kind::ConfigMap, ["data", TRUSTED_PROJECTS | UNTRUSTED_PROJECTS], Value::String(_)) => Shape::Text(","),
            _ => Shape::Whole,
        }
    }

    /// Returns whether the position is an item of a list that has [`Shape::Items`]. Such an item is its own key.
    fn is_in_items(&self) -> bool {
        self.kind == Kind::AppProject && self.path.last().is_some_and(|key| key.starts_with('{'))
    }

    fn at<T>(&mut self, key: &str, visit: impl FnOnce(&mut Self) -> T) -> T {
        self.path.push(key.to_owned());
        let result = visit(self);
        self.path.pop();
        result
    }

    fn fingerprint(&mut self, value: &Value) -> Value {
        match self.shape(value) {
            Shape::Whole => json!(digest(&value.to_string())),
            shape => {
                let parts = shape.split(Some(value)).into_iter();
                Value::Object(
                    parts.map(|(key, part)| (digest(&key), self.at(&key, |it| it.fingerprint(&part)))).collect(),
                )
            }
        }
    }

    fn note(&mut self, decision: FieldDecision) {
        self.notes.push(FieldNote { field: self.path.join("."), decision });
    }

    /// Notes the parts of the hub's value that the input's value lacks.
    fn note_removals(&mut self, input: Option<&Value>, hub: Option<&Value>) {
        let Some(hub) = hub else { return };
        let Some(input) = input else { return self.note(FieldDecision::Removed) };
        let shape = self.shape(hub);
        let theirs: BTreeMap<String, Value> = shape.split(Some(input)).into_iter().collect();
        for (key, part) in shape.split(Some(hub)) {
            self.at(&key, |it| it.note_removals(theirs.get(&key), Some(&part)));
        }
    }

    fn merge(&mut self, base: Baseline<'_>, input: Option<&Value>, hub: Option<&Value>) -> Option<Value> {
        let [theirs, ours] = [input, hub].map(|value| value.map(|value| self.fingerprint(value)));
        match base {
            _ if theirs == ours => return hub.cloned(),
            Baseline::Recorded(last) if last == theirs.as_ref() => return hub.cloned(),
            Baseline::Recorded(last) if last == ours.as_ref() => {
                self.note_removals(input, hub);
                return input.cloned();
            }
            Baseline::Recorded(_) | Baseline::First | Baseline::Unrecorded | Baseline::Overwrite => {}
        }
        let shape = self.shape(input.or(hub)?);
        // A role or a sync policy exists or is removed as a whole.
        let is_unit = shape == Shape::Map && matches!(self.segments().as_slice(), ["spec", _, ..]);
        let is_whole = shape == Shape::Whole || hub.is_some_and(|hub| self.shape(hub) != shape);
        if is_whole || (is_unit && (input.is_none() || hub.is_none())) {
            return self.choose(base, input, hub).cloned();
        }
        let merged = self.merge_parts(shape, base, input, hub)?;
        // An existing text or list keeps its order and format.
        let result = Some(self.fingerprint(&merged));
        [(ours, hub), (theirs, input)]
            .into_iter()
            .find(|it| it.0 == result)
            .and_then(|it| it.1)
            .cloned()
            .or(Some(merged))
    }

    fn merge_parts(
        &mut self,
        shape: Shape,
        base: Baseline<'_>,
        input: Option<&Value>,
        hub: Option<&Value>,
    ) -> Option<Value> {
        let (theirs, ours) = (shape.split(input), shape.split(hub));
        let [their_parts, our_parts]: [BTreeMap<&str, &Value>; 2] =
            [&theirs, &ours].map(|parts| parts.iter().map(|(key, value)| (key.as_str(), value)).collect());
        let url_side = self.url_side(base, input, hub);
        let (mut seen, mut parts) = (BTreeSet::new(), Vec::new());
        for key in ours.iter().chain(&theirs).map(|(key, _)| key.as_str()).filter(|key| seen.insert(*key)) {
            let base = match base {
                Baseline::Recorded(last) => Baseline::Recorded(last.and_then(|last| last.get(digest(key)))),
                Baseline::First | Baseline::Unrecorded | Baseline::Overwrite => base,
            };
            let (their_part, our_part) = (their_parts.get(key).copied(), our_parts.get(key).copied());
            let merged = self.at(key, |it| match url_side.filter(|_| !URL_INDEPENDENT_KEYS.contains(&key)) {
                Some(side) => it.follow_url(side, their_part, our_part),
                None => it.merge(base, their_part, our_part),
            });
            parts.extend(merged.map(|value| (key.to_owned(), value)));
        }
        (!parts.is_empty() || (input.is_some() && hub.is_some())).then(|| shape.join(parts))
    }

    /// Returns the side whose URL applies, if the position is the data of a repository Secret and the URLs differ.
    fn url_side(&self, base: Baseline<'_>, input: Option<&Value>, hub: Option<&Value>) -> Option<MergeSide> {
        let (theirs, ours) = (input?.get("url")?, hub?.get("url")?);
        if !self.has_secret_type || !matches!(self.segments().as_slice(), ["data"]) || theirs == ours {
            return None;
        }
        let Baseline::Recorded(Some(last)) = base else { return Some(MergeSide::Input) };
        let is_unchanged = last.get(digest("url")) == Some(&json!(digest(&theirs.to_string())));
        Some(if is_unchanged { MergeSide::Hub } else { MergeSide::Input })
    }

    /// Returns one side's value. A merged Secret would send the credentials of one side to the server of the other.
    fn follow_url(&mut self, side: MergeSide, input: Option<&Value>, hub: Option<&Value>) -> Option<Value> {
        if input != hub {
            self.note(FieldDecision::OtherUrl);
        }
        match side {
            MergeSide::Input => input.cloned(),
            MergeSide::Hub => hub.cloned(),
        }
    }

    /// Chooses between two different values that are not divided further. With a record, both have changed.
    fn choose<'v>(
        &mut self,
        base: Baseline<'_>,
        input: Option<&'v Value>,
        hub: Option<&'v Value>,
    ) -> Option<&'v Value> {
        let is_restricting = input.filter(|_| hub.is_none()).or(hub).is_some_and(|value| self.restricts(value));
        let (result, decision) = match (base, input, hub) {
            (Baseline::First | Baseline::Unrecorded, Some(Value::Array(theirs)), Some(Value::Array(ours)))
                if theirs.len() < ours.len() && !(is_restricting && matches!(base, Baseline::Unrecorded)) =>
            {
                (input, Some(FieldDecision::Shortened))
            }
            (Baseline::Recorded(_), _, None) => (None, Some(FieldDecision::NotRestored)),
            (Baseline::Recorded(_), None, _) => (None, Some(FieldDecision::Removed)),
            (Baseline::Recorded(_), _, _) => (input, Some(FieldDecision::Overwritten)),
            (Baseline::Unrecorded, _, Some(_)) if is_restricting => (hub, input.map(|_| FieldDecision::Withheld)),
            (Baseline::Unrecorded, _, None) if self.defines_access() && !is_restricting => {
                (None, Some(FieldDecision::Withheld))
            }
            (_, Some(_), _) => (input, None),
            (_, None, _) => match self.segments().as_slice() {
                ["spec", ..] => (None, Some(FieldDecision::Removed)),
                ["data", key, ..] if !matches!(base, Baseline::First) && !key.starts_with(HUB_KEY_PREFIX) => {
                    (None, Some(FieldDecision::Removed))
                }
                ["data", ..] if matches!(base, Baseline::First) => (hub, Some(FieldDecision::Kept)),
                _ => (hub, None),
            },
        };
        if let Some(decision) = decision {
            self.note(decision);
        }
        result
    }

    /// Returns whether the position is in an AppProject's spec, an RBAC policy or the definition of an account.
    fn defines_access(&self) -> bool {
        match (self.kind, self.segments().as_slice()) {
            (Kind::AppProject, ["spec", field, ..]) => !["description", "orphanedResources"].contains(field),
            (Kind::ConfigMap, ["data", key, ..]) => self.name == RBAC_CONFIG_MAP || key.starts_with("accounts."),
            _ => false,
        }
    }

    /// Returns whether a value takes permissions away, so that dropping it would grant them.
    fn restricts(&self, value: &Value) -> bool {
        let is_negated = |value: &Value| value.as_str().is_some_and(|text| text.starts_with('!'));
        let is_denial = value.as_str().is_some_and(|rule| rule.rsplit(',').next().map(str::trim) == Some("deny"));
        match (self.kind, self.segments().as_slice()) {
            (Kind::AppProject, ["spec", "permitOnlyProjectScopedClusters"]) => *value == true,
            (Kind::AppProject, ["spec", field, ..]) => {
                DENYING_LISTS.contains(field)
                    || OPTIONAL_LIMITS.contains(field)
                    || is_denial
                    || is_negated(value)
                    || value.as_object().is_some_and(|fields| fields.values().any(is_negated))
            }
            (Kind::ConfigMap, ["data", key]) if key.starts_with("accounts.") || *key == "admin.enabled" => {
                *value == "false"
            }
            (Kind::ConfigMap, _) => self.name == RBAC_CONFIG_MAP && is_denial,
            _ => false,
        }
    }
}
