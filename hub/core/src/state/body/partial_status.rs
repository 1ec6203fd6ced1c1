//! A status whose long fields stay unparsed while it is edited.

use std::fmt;

use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{MapAccess, Visitor},
};
use serde_json::{Map, Value, value::RawValue};

use crate::work::ObjectWork;

/// The deployments of an Application.
const HISTORY: &str = "history";
/// The information that a Cluster's agent reports.
const FACTS: &str = "facts";

/// A parsed status that has null in place of its history and its facts. Serializing it puts them back.
#[derive(Debug, Default)]
pub(crate) struct PartialStatus<'a> {
    /// The status to edit, always an object.
    pub(crate) value: Value,
    history: Option<&'a RawValue>,
    /// The history entries that [`Self::open_history`] has replaced with their positions.
    entries: Vec<&'a RawValue>,
    facts: Option<&'a RawValue>,
}

impl<'a> PartialStatus<'a> {
    /// Wraps a status that is completely parsed.
    pub(crate) fn complete(value: Value) -> Self {
        Self { value, ..Self::default() }
    }

    pub(super) const fn history(&self) -> Option<&'a RawValue> {
        self.history
    }

    pub(super) const fn facts(&self) -> Option<&'a RawValue> {
        self.facts
    }

    pub(super) const fn has_only_history(&self) -> bool {
        self.facts.is_none()
    }

    pub(super) fn into_value(self) -> Value {
        self.value
    }

    /// Prepares the history for appending: its last entry is parsed, and a number stands for each earlier entry.
    pub(crate) fn open_history(&mut self) {
        let (Some(history), Some(place)) = (self.history.take(), self.value.get_mut(HISTORY)) else { return };
        let parse = |raw: &RawValue| serde_json::from_str::<Value>(raw.get()).unwrap_or_default();
        let mut entries: Vec<&RawValue> = serde_json::from_str(history.get()).unwrap_or_default();
        *place = match entries.pop().map(parse) {
            Some(last @ Value::Object(_)) => {
                self.entries = entries;
                (0..self.entries.len()).map(Value::from).chain([last]).collect()
            }
            _ => parse(history),
        };
    }

    pub(crate) fn to_text(&self) -> String {
        ObjectWork::StatusRebuild.count();
        // Serializing JSON values cannot fail.
        serde_json::to_string(self).unwrap_or_default()
    }

    fn field<'s>(&'s self, name: &str, value: &'s Value) -> Fragment<'s> {
        let entry = |entry: &'s Value| {
            let raw = entry.as_u64().and_then(|position| self.entries.get(usize::try_from(position).ok()?));
            raw.map_or(Fragment::Parsed(entry), |raw| Fragment::Raw(raw))
        };
        match (name, value, self.history, self.facts) {
            (HISTORY, Value::Null, Some(raw), _) | (FACTS, Value::Null, _, Some(raw)) => Fragment::Raw(raw),
            (HISTORY, Value::Array(entries), ..) => Fragment::List(entries.iter().map(entry).collect()),
            _ => Fragment::Parsed(value),
        }
    }
}

#[derive(Serialize)]
#[serde(untagged)]
enum Fragment<'a> {
    Raw(&'a RawValue),
    Parsed(&'a Value),
    List(Vec<Self>),
}

impl Serialize for PartialStatus<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Some(fields) = self.value.as_object() else { return self.value.serialize(serializer) };
        serializer.collect_map(fields.iter().map(|(name, value)| (name, self.field(name, value))))
    }
}

impl<'de> Deserialize<'de> for PartialStatus<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(StatusVisitor)
    }
}

struct StatusVisitor;

impl<'de> Visitor<'de> for StatusVisitor {
    type Value = PartialStatus<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a status object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let (mut status, mut fields) = (PartialStatus::default(), Map::new());
        while let Some(name) = map.next_key::<String>()? {
            let mut value = Value::Null;
            match name.as_str() {
                HISTORY => status.history = Some(map.next_value()?),
                FACTS => status.facts = Some(map.next_value()?),
                _ => value = map.next_value()?,
            }
            fields.insert(name, value);
        }
        Ok(PartialStatus { value: fields.into(), ..status })
    }
}
