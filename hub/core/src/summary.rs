//! Extracts the few fields of an object that list views need, and skips over the rest of its JSON.
//!
//! An Application is summarized as a flat row. Other kinds keep their structure.

pub mod application;

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, Visitor};
use serde_json::value::RawValue;
use windlass_model::resource::{Kind, WITHHELD_ANNOTATION};

/// A selection of JSON fields: those that are copied whole, and those that are filtered by a nested selection.
#[derive(Clone, Copy)]
struct FieldSelection(&'static [&'static str], &'static [(&'static str, Self)]);

const fn only(fields: &'static [&'static str]) -> FieldSelection {
    FieldSelection(fields, &[])
}

const USUAL_BYTES: usize = 512;
const NAMES: &[&str] = &["name", "namespace", "labels", "resourceVersion", "creationTimestamp", "deletionTimestamp"];
const METADATA: (&str, FieldSelection) = ("metadata", only(NAMES));
/// The Cluster facts in a summary: the versions of Kubernetes and of the agent, and the problems that an agent reports.
const CLUSTER_FACTS: FieldSelection = only(&[
    "kubernetesVersion",
    "agentVersion",
    "apiServerError",
    "diskError",
    "writesBlocked",
    "leaseWarning",
    "clockSkewSeconds",
    "localHold",
    "download",
]);
const CLUSTER_STATUS: FieldSelection = FieldSelection(
    &[
        "phase",
        "message",
        "silentSince",
        "schedule",
        "scheduleError",
        "lastTransitionTime",
        "assignments",
        "generation",
        "hub",
        "airGap",
    ],
    &[("facts", CLUSTER_FACTS)],
);
const CLUSTER: FieldSelection = FieldSelection(&["spec"], &[METADATA, ("status", CLUSTER_STATUS)]);
const ROLLOUT: FieldSelection =
    FieldSelection(&["status"], &[METADATA, ("spec", only(&["ownerKind", "owner", "cause", "revision"]))]);
const SET_METADATA: FieldSelection = FieldSelection(NAMES, &[("annotations", only(&[WITHHELD_ANNOTATION]))]);
const SET: FieldSelection = FieldSelection(&[], &[("metadata", SET_METADATA), ("status", only(&["conditions"]))]);

/// Returns whether objects of this kind have a summary.
#[must_use]
pub const fn exists_for(kind: Kind) -> bool {
    matches!(kind, Kind::Application) || pick_of(kind).is_some()
}

/// Returns the summary of an object's JSON, or `None` if the kind has no summary or the JSON is not an object.
#[must_use]
pub fn of(kind: Kind, object: &str) -> Option<String> {
    if kind == Kind::Application {
        return application::cells(object);
    }
    // Fall back to the metadata, so that one malformed object that was stored without validation does not break the
    // list.
    pick_of(kind)?.copy(object).or_else(|| FieldSelection(&[], &[METADATA]).copy(object))
}

const fn pick_of(kind: Kind) -> Option<FieldSelection> {
    match kind {
        Kind::Cluster => Some(CLUSTER),
        Kind::Rollout => Some(ROLLOUT),
        Kind::ApplicationSet => Some(SET),
        Kind::Application
        | Kind::AppProject
        | Kind::RolloutPolicy
        | Kind::Namespace
        | Kind::ConfigMap
        | Kind::Secret
        | Kind::Event
        | Kind::PlacementDecision => None,
    }
}

impl FieldSelection {
    fn copy(self, object: &str) -> Option<String> {
        let mut text = String::with_capacity(USUAL_BYTES);
        Copier { pick: self, text: &mut text }.deserialize(&mut serde_json::Deserializer::from_str(object)).ok()?;
        Some(text)
    }
}

/// A serde visitor that copies the selected fields verbatim from the stored JSON.
struct Copier<'a> {
    pick: FieldSelection,
    text: &'a mut String,
}

impl<'de> DeserializeSeed<'de> for Copier<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Copier<'_> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a map")
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        self.text.push_str("null");
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let (Self { pick: FieldSelection(whole, parts), text }, mut between) = (self, "");
        text.push('{');
        while let Some(quoted) = map.next_key::<&RawValue>()?.map(RawValue::get) {
            // None of the selected field names contains an escape sequence.
            let key = quoted.trim_matches('"');
            let part = parts.iter().find(|(name, _)| *name == key);
            if part.is_none() && !whole.contains(&key) {
                map.next_value::<IgnoredAny>()?;
                continue;
            }
            text.extend([std::mem::replace(&mut between, ","), quoted, ":"]);
            match part {
                Some((_, pick)) => map.next_value_seed(Copier { pick: *pick, text })?,
                None => text.push_str(map.next_value::<&RawValue>()?.get()),
            }
        }
        text.push('}');
        Ok(())
    }
}
