//! `includeObject=Summary`: the few fields of an object that an overview shows, in their usual places. The rest of the stored text is
//! passed over, not parsed: most of an Application is its history.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, Visitor};
use serde_json::{Value, json, value::RawValue};
use windlass_hub_core::{ObjectKey, ObjectRecord};
use windlass_protocol::resource::{Kind, WITHHELD_ANNOTATION};

use super::{error::ApiError, object::View};

/// The fields of a map that are taken whole, and those of which a part is.
#[derive(Clone, Copy)]
struct Pick(&'static [&'static str], &'static [(&'static str, Self)]);

const fn only(fields: &'static [&'static str]) -> Pick {
    Pick(fields, &[])
}

const NAMES: &[&str] = &["name", "namespace", "labels", "resourceVersion", "creationTimestamp", "deletionTimestamp"];
const METADATA: (&str, Pick) = ("metadata", only(NAMES));
const OWNED: Pick = only(&["name", "namespace", "labels", "resourceVersion", "deletionTimestamp", "ownerReferences"]);
const SYNC: (&str, Pick) = ("sync", only(&["status", "revision", "revisions"]));
const OPERATION: Pick = Pick(&["phase", "finishedAt"], &[("operation", Pick(&[], &[("sync", only(&["dryRun"]))]))]);
const STATUS: Pick = Pick(&[], &[SYNC, ("health", only(&["status"])), ("operationState", OPERATION)]);
const APPLICATION: Pick =
    Pick(&[], &[("metadata", OWNED), ("spec", only(&["project", "destination"])), ("status", STATUS)]);
const CLUSTER_STATUS: Pick =
    Pick(&["phase", "silentSince", "assignments", "generation", "hub"], &[("facts", only(&["kubernetesVersion"]))]);
const CLUSTER: Pick = Pick(&["spec"], &[METADATA, ("status", CLUSTER_STATUS)]);
const ROLLOUT: Pick = Pick(&["status"], &[METADATA, ("spec", only(&["ownerKind", "owner", "cause", "revision"]))]);
const SET_METADATA: Pick = Pick(NAMES, &[("annotations", only(&[WITHHELD_ANNOTATION]))]);
const SET: Pick = Pick(&[], &[("metadata", SET_METADATA), ("status", only(&["conditions"]))]);

/// Adds the summary of an object to a text.
pub(super) fn summary(view: &View, key: &ObjectKey, record: &ObjectRecord, text: &mut String) -> Result<(), ApiError> {
    match key.kind {
        Kind::Application => {
            APPLICATION.copy(&record.body, text)?;
            // A destination may name its cluster by any of its URLs.
            let assignment = view.state.assignment(&key.name).filter(|assignment| assignment.uid == record.uid);
            if let Some(cluster) = assignment.and_then(|assignment| view.state.cluster(&assignment.cluster)) {
                text.pop();
                text.extend([",\"cluster\":", &json!(cluster.name).to_string(), "}"]);
            }
            Ok(())
        }
        Kind::Cluster => CLUSTER.copy(&record.body, text),
        Kind::Rollout => ROLLOUT.copy(&view.text(key, record)?, text),
        Kind::ApplicationSet => SET.copy(&record.body, text),
        Kind::AppProject
        | Kind::RolloutPolicy
        | Kind::Namespace
        | Kind::ConfigMap
        | Kind::Secret
        | Kind::Event
        | Kind::PlacementDecision => {
            Err(ApiError::bad_request(format!("includeObject: {} have no Summary", key.kind.info().plural)))
        }
    }
}

/// The same for whoever reads it here.
pub(super) fn summary_value(view: &View, key: &ObjectKey, record: &ObjectRecord) -> Result<Value, ApiError> {
    let mut text = String::new();
    summary(view, key, record, &mut text)?;
    serde_json::from_str(&text).map_err(|error| ApiError::internal(error.to_string()))
}

impl Pick {
    fn copy(self, stored: &str, text: &mut String) -> Result<(), ApiError> {
        let begun = text.len();
        let mut copy = |pick: Self| {
            text.truncate(begun);
            Copier { pick, text }.deserialize(&mut serde_json::Deserializer::from_str(stored))
        };
        // What was stored before it was checked may have anything where a map belongs, and must not break the list of all others.
        let copied = copy(self).or_else(|_| copy(Self(&[], &[METADATA])));
        copied.map_err(|error| ApiError::internal(format!("a stored object cannot be read: {error}")))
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
