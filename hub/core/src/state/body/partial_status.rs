//! A status whose long fields stay unparsed while it is edited.

use std::{collections::BTreeMap, fmt};

use serde::{
    Deserializer, Serialize, Serializer,
    de::{Error as _, MapAccess, Visitor},
};
use serde_json::{Map, Value, value::RawValue};

use crate::work::ObjectWork;

/// The deployments of an Application.
const HISTORY: &str = "history";
/// The information that a Cluster's agent reports.
const FACTS: &str = "facts";
const OPERATION: &str = "operationState";
const SYNC: &str = "sync";
/// The member of [`SYNC`] that copies the sources and the destination from the spec.
const COMPARED_TO: &str = "comparedTo";

/// The fields of an Application's status that an edit does not read, in addition to the history.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct UnreadFields {
    /// Whether `operationState` stays unparsed. The edit may still replace it as a whole.
    pub(crate) operation: bool,
    /// Whether `sync.comparedTo` stays unparsed.
    pub(crate) compared_to: bool,
}

/// A parsed status that has null in place of its history, its facts and its [`UnreadFields`]. Serializing it puts them back.
#[derive(Debug, Default)]
pub(crate) struct PartialStatus<'a> {
    /// The status to edit, always an object.
    pub(crate) value: Value,
    history: Option<&'a RawValue>,
    /// The history entries that [`Self::open_history`] has replaced with their positions.
    entries: Vec<&'a RawValue>,
    facts: Option<&'a RawValue>,
    operation: Option<&'a RawValue>,
    compared_to: Option<&'a RawValue>,
}

impl<'a> PartialStatus<'a> {
    /// Parses the JSON of a status. Returns `None` if it does not have the usual shape.
    pub(super) fn parse(text: &'a str, unread: UnreadFields) -> Option<Self> {
        ObjectWork::Parse.count();
        let mut deserializer = serde_json::Deserializer::from_str(text);
        Deserializer::deserialize_map(&mut deserializer, StatusVisitor(unread)).ok()
    }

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
            (OPERATION, ..) => Fragment::restored(value, self.operation),
            (SYNC, Value::Object(members), ..) if self.compared_to.is_some() => {
                let mut fragments = BTreeMap::new();
                for (name, member) in members {
                    let raw = self.compared_to.filter(|_| name == COMPARED_TO);
                    fragments.insert(name.as_str(), Fragment::restored(member, raw));
                }
                Fragment::Members(fragments)
            }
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
    Members(BTreeMap<&'a str, Self>),
}

impl<'a> Fragment<'a> {
    /// Returns the unparsed JSON of a field, unless an edit has replaced its placeholder.
    fn restored(value: &'a Value, raw: Option<&'a RawValue>) -> Self {
        raw.filter(|_| value.is_null()).map_or(Self::Parsed(value), Self::Raw)
    }
}

impl Serialize for PartialStatus<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Some(fields) = self.value.as_object() else { return self.value.serialize(serializer) };
        serializer.collect_map(fields.iter().map(|(name, value)| (name, self.field(name, value))))
    }
}

struct StatusVisitor(UnreadFields);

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
                OPERATION if self.0.operation => status.operation = Some(map.next_value()?),
                SYNC if self.0.compared_to => {
                    let mut members: BTreeMap<String, &'de RawValue> = map.next_value()?;
                    status.compared_to = members.remove(COMPARED_TO);
                    let mut sync = Map::new();
                    for (name, raw) in members {
                        sync.insert(name, serde_json::from_str::<Value>(raw.get()).map_err(A::Error::custom)?);
                    }
                    sync.extend(status.compared_to.map(|_| (COMPARED_TO.to_owned(), Value::Null)));
                    value = Value::Object(sync);
                }
                _ => value = map.next_value()?,
            }
            fields.insert(name, value);
        }
        Ok(PartialStatus { value: fields.into(), ..status })
    }
}
