//! Walks a manifest and its live object side by side, and records where they differ.

use serde_json::{Map, Value};
use windlass_model::{ids::Digest, manifest};

use super::{
    DifferenceKind, FieldDifference, KnownTypeFields, Precision, approximate,
    defaults::Defaults,
    fields::{self, OwnedFields},
    pointer_step,
};
use crate::{
    normalize::{self, DEPTH_MAX},
    prepare,
};

/// The labels and annotations that Windlass adds itself, and that are therefore not in the manifest.
const ADDED_METADATA: [&str; 5] = [
    manifest::TRACKING_ANNOTATION,
    manifest::OWNER_LABEL,
    manifest::APPLIED_ANNOTATION,
    manifest::HOOK_RUN_ANNOTATION,
    normalize::LAST_APPLIED_ANNOTATION,
];

/// One segment of the path to a field.
#[derive(Clone, Debug)]
pub(super) enum PathSegment<'a> {
    Key(&'a str),
    Index(usize),
}

/// The `managedFields` of one field. They show who owns it, and whether the API server merges it or replaces it.
#[derive(Clone, Debug, Default)]
pub(super) struct Owners<'a> {
    /// The fields of the tool that applied the object.
    pub(super) applied: OwnedFields<'a>,
    /// The fields of every manager that owns a part of this field.
    pub(super) all: Vec<OwnedFields<'a>>,
    /// Whether the applying tool owns this field, or the atomic value that contains it.
    is_owned: bool,
    /// Whether the field is an atomic list or map, or a part of one.
    pub(super) is_atomic: bool,
}

impl<'a> Owners<'a> {
    /// Returns the owners of the child that `select` finds in the fields of each manager.
    pub(super) fn child(&self, select: impl Fn(OwnedFields<'a>) -> OwnedFields<'a>) -> Self {
        if self.is_atomic {
            return self.clone();
        }
        let applied = select(self.applied);
        let all = self.all.iter().copied().map(select).filter(|fields| fields.is_known()).collect();
        Self { applied, all, is_owned: applied.is_known(), is_atomic: false }
    }

    pub(super) fn into_atomic(self) -> Self {
        Self { is_owned: self.is_owned, is_atomic: true, ..Self::default() }
    }
}

/// The state of a recursive comparison of a manifest with its live object.
#[derive(Debug)]
pub(super) struct DiffWalker<'a> {
    pub(super) path: Vec<PathSegment<'a>>,
    pub(super) is_exact: bool,
    found: Vec<FieldDifference>,
    /// The kind of a difference in a field that is owned but not in the manifest.
    leftover: DifferenceKind,
    is_secret: bool,
    is_network_policy: bool,
    defaults: Defaults,
    known_types: &'a KnownTypeFields,
}

impl<'a> DiffWalker<'a> {
    /// Returns the differences between two objects. `applied` are the fields of the tool that applied `live`.
    pub(super) fn run(
        desired: &'a Value,
        live: &'a Value,
        applied: OwnedFields<'a>,
        leftover: DifferenceKind,
        precision: Precision,
        known_types: &'a KnownTypeFields,
    ) -> Vec<FieldDifference> {
        let is_exact = precision == Precision::Exact;
        let mut walk = Self {
            path: Vec::new(),
            is_exact,
            found: Vec::new(),
            leftover,
            is_secret: manifest::is_secret(live),
            is_network_policy: manifest::kind(live) == "NetworkPolicy",
            defaults: Defaults::of(live),
            known_types,
        };
        let all = if is_exact { fields::managers(live).map(|it| it.fields).collect() } else { vec![applied] };
        let owners = Owners { applied, all, ..Owners::default() };
        let (Value::Object(desired_map), Value::Object(live_map)) = (desired, live) else {
            walk.note(Some(desired), Some(live), &owners);
            return walk.found;
        };
        // A controller fills in the rules of an aggregated ClusterRole.
        let is_aggregated = manifest::kind(desired) == "ClusterRole" && desired.get("aggregationRule").is_some();
        for (key, value) in desired_map {
            // The group and kind already match, and the API server converts between versions.
            if key != "apiVersion" && key != "kind" && !(is_aggregated && key == "rules") {
                walk.member(key, value, live_map, &owners);
            }
        }
        walk.removed(desired_map, live_map, applied);
        walk.found
    }

    pub(super) fn under(&mut self, step: PathSegment<'a>, visit: impl FnOnce(&mut Self)) {
        self.path.push(step);
        visit(self);
        self.path.pop();
    }

    /// Records a difference in a field that the manifest sets.
    pub(super) fn note(&mut self, desired: Option<&Value>, live: Option<&Value>, owners: &Owners<'_>) {
        self.record(desired, live, if owners.is_owned { DifferenceKind::Owned } else { DifferenceKind::Unowned });
    }

    /// Records a list element that the live list has only with another key.
    pub(super) fn note_replaced(&mut self, desired: &Value, owners: &Owners<'_>) {
        self.note(Some(desired), None, owners);
        if let Some(difference) = self.found.last_mut() {
            difference.is_missing = false;
        }
    }

    pub(super) fn note_leftover(&mut self, live: &Value) {
        self.record(None, Some(live), self.leftover);
    }

    fn record(&mut self, desired: Option<&Value>, live: Option<&Value>, kind: DifferenceKind) {
        let step = |step: &PathSegment<'_>| match step {
            PathSegment::Key(key) => format!("/{}", pointer_step(key)),
            PathSegment::Index(index) => format!("/{index}"),
        };
        let pointer: String = self.path.iter().map(step).collect();
        let is_missing = live.is_none() && desired.is_some_and(|value| !is_empty(value));
        let [desired, live] = [desired, live].map(|value| value.map(Value::to_string).unwrap_or_default());
        let digest = Digest::of(format!("{pointer}\0{desired}\0{live}").as_bytes());
        self.found.push(FieldDifference { pointer, digest, kind, is_missing });
    }

    fn member(&mut self, key: &'a str, desired: &'a Value, live: &'a Map<String, Value>, parent: &Owners<'a>) {
        let live = live.get(key);
        if live != Some(desired) {
            let owners = parent.child(|fields| fields.child(key));
            self.under(PathSegment::Key(key), |walk| walk.field(key, desired, live, owners));
        }
    }

    /// Compares one field of the manifest with the same field of the live object.
    pub(super) fn field(&mut self, key: &'a str, desired: &'a Value, live: Option<&'a Value>, owners: Owners<'a>) {
        let is_same = match (desired, live.filter(|live| !live.is_null())) {
            _ if self.path.len() > DEPTH_MAX => live == Some(desired),
            (Value::Object(desired), Some(Value::Object(live))) => return self.object(desired, live, owners),
            (Value::Array(desired), Some(Value::Array(live))) => return self.list(key, desired, live, owners),
            (_, Some(live)) => self.is_same_scalar(desired, live),
            (_, None) if self.known_types.is_unset(&self.path, desired) => true,
            // Windlass adds labels and annotations, so a dry run cannot show that empty ones are dropped.
            (_, None) if self.is_exact => self.is_in_metadata() && is_empty(desired),
            (_, None) => approximate::may_be_dropped(&self.path, desired),
        };
        if !is_same {
            self.note(Some(desired), live, &owners);
        }
    }

    pub(super) fn object(&mut self, desired: &'a Map<String, Value>, live: &'a Map<String, Value>, owners: Owners<'a>) {
        let is_atomic = self.is_exact && !owners.all.is_empty() && owners.all.iter().all(|fields| fields.is_leaf());
        let owners = if is_atomic { owners.into_atomic() } else { owners };
        for (key, value) in desired {
            self.member(key, value, live, &owners);
        }
        self.removed(desired, live, owners.applied);
        let is_policy_spec = self.is_network_policy && matches!(self.path.as_slice(), [PathSegment::Key("spec")]);
        for (key, value) in live.iter().filter(|(key, _)| !desired.contains_key(*key)) {
            let is_difference = match self.is_exact {
                _ if is_policy_spec && prepare::POLICY_RULES.contains(&key.as_str()) => !is_empty(value),
                true => owners.is_atomic,
                false => {
                    !value.is_null() && approximate::is_significant_addition(&self.path, key, self.is_network_policy)
                }
            };
            if is_difference {
                let owners = owners.child(|fields| fields.child(key));
                self.under(PathSegment::Key(key), |walk| {
                    if !walk.known_types.is_unset(&walk.path, value) {
                        walk.note(None, Some(value), &owners);
                    }
                });
            }
        }
    }

    /// Records the live fields that the applying tool owns but the manifest no longer sets.
    fn removed(&mut self, desired: &Map<String, Value>, live: &'a Map<String, Value>, owned: OwnedFields<'a>) {
        for key in owned.keys().filter(|key| !desired.contains_key(*key)) {
            let Some(value) = live.get(key) else { continue };
            if !(ADDED_METADATA.contains(&key) && self.is_in_metadata()) {
                self.under(PathSegment::Key(key), |walk| walk.leftover(key, value, live, owned.child(key)));
            }
        }
    }

    /// Records the owned leaf fields of a value that the manifest does not set. `beside` is the map that contains it.
    fn leftover(&mut self, key: &str, live: &'a Value, beside: &Map<String, Value>, owned: OwnedFields<'a>) {
        let is_ignored = match (self.is_exact, self.leftover) {
            (false, _) => approximate::is_unset(key, live) || self.defaults.has(&self.path, live, beside),
            // A dry run does not take fields over, so it cannot show that removing one only restores its default.
            (true, DifferenceKind::Inherited) => is_empty(live) || self.defaults.has(&self.path, live, beside),
            (true, _) => false,
        };
        match live {
            _ if is_ignored => {}
            Value::Object(map) if !owned.is_leaf() && self.path.len() <= DEPTH_MAX => {
                self.removed(&Map::new(), map, owned);
            }
            _ => self.note_leftover(live),
        }
    }

    /// Returns whether the current path is a direct child of the object's `metadata`.
    fn is_in_metadata(&self) -> bool {
        matches!(self.path.as_slice(), [PathSegment::Key("metadata"), PathSegment::Key(_)])
    }

    fn is_same_scalar(&self, desired: &Value, live: &Value) -> bool {
        match (desired, live) {
            _ if desired == live || self.known_types.is_same(&self.path, desired, live) => true,
            (Value::Number(desired), Value::Number(live)) => {
                (desired.is_f64() || live.is_f64()) && desired.as_f64() == live.as_f64()
            }
            _ if self.is_secret && matches!(self.path.first(), Some(PathSegment::Key("data"))) => {
                let [desired, live] = [desired, live].map(|text| text.as_str().and_then(normalize::base64_bytes));
                desired.is_some() && desired == live
            }
            _ => !self.is_exact && approximate::is_same_quantity(&self.path, desired, live),
        }
    }
}

fn is_empty(value: &Value) -> bool {
    value.is_null() || value.as_object().is_some_and(Map::is_empty) || value.as_array().is_some_and(Vec::is_empty)
}
