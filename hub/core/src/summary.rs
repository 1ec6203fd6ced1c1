//! The few fields of an object that an overview shows, in their usual places; of an Application, a row of cells. The rest of the text is
//! passed over, not parsed.

pub mod application;

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, Visitor};
use serde_json::value::RawValue;
use windlass_protocol::resource::{Kind, WITHHELD_ANNOTATION};

/// The fields of a map that are taken whole, and those of which a part is.
#[derive(Clone, Copy)]
struct Pick(&'static [&'static str], &'static [(&'static str, Self)]);

const fn only(fields: &'static [&'static str]) -> Pick {
    Pick(fields, &[])
}

const USUAL_BYTES: usize = 512;
const NAMES: &[&str] = &["name", "namespace", "labels", "resourceVersion", "creationTimestamp", "deletionTimestamp"];
const METADATA: (&str, Pick) = ("metadata", only(NAMES));
/// The Kubernetes version, and the facts by which an agent reports a problem.
const CLUSTER_FACTS: Pick =
    only(&["kubernetesVersion", "apiServerError", "diskError", "writesBlocked", "leaseWarning", "clockSkewSeconds"]);
const CLUSTER_STATUS: Pick =
    Pick(&["phase", "message", "silentSince", "assignments", "generation", "hub"], &[("facts", CLUSTER_FACTS)]);
const CLUSTER: Pick = Pick(&["spec"], &[METADATA, ("status", CLUSTER_STATUS)]);
const ROLLOUT: Pick = Pick(&["status"], &[METADATA, ("spec", only(&["ownerKind", "owner", "cause", "revision"]))]);
const SET_METADATA: Pick = Pick(NAMES, &[("annotations", only(&[WITHHELD_ANNOTATION]))]);
const SET: Pick = Pick(&[], &[("metadata", SET_METADATA), ("status", only(&["conditions"]))]);

/// Whether objects of a kind have a summary.
#[must_use]
pub const fn exists_for(kind: Kind) -> bool {
    matches!(kind, Kind::Application) || pick_of(kind).is_some()
}

/// The summary of an object's JSON text; `None` for a kind that has none, and for a text that is no object.
#[must_use]
pub fn of(kind: Kind, object: &str) -> Option<String> {
    if kind == Kind::Application {
        return application::cells(object);
    }
    // What was stored before it was checked may have anything where a map belongs, and must not break the list of all others.
    pick_of(kind)?.copy(object).or_else(|| Pick(&[], &[METADATA]).copy(object))
}

const fn pick_of(kind: Kind) -> Option<Pick> {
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

impl Pick {
    fn copy(self, object: &str) -> Option<String> {
        let mut text = String::with_capacity(USUAL_BYTES);
        Copier { pick: self, text: &mut text }.deserialize(&mut serde_json::Deserializer::from_str(object)).ok()?;
        Some(text)
    }
}

/// Writes what is picked as it stands in the stored text.
struct Copier<'a> {
    pick: Pick,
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
        let (Self { pick: Pick(whole, parts), text }, mut between) = (self, "");
        text.push('{');
        while let Some(quoted) = map.next_key::<&RawValue>()?.map(RawValue::get) {
            // No name that is picked needs an escape.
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
