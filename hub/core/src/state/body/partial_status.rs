//! A status whose long fields stay unparsed while it is edited.

use std::{collections::BTreeMap, fmt};

use serde::{
    Deserializer,
    de::{Error as _, MapAccess, Visitor},
};
use serde_json::{Map, Value, value::RawValue};
use windlass_formats::json::{self, RawFragment};

use crate::work::ObjectWork;

/// The deployments of an Application.
const HISTORY: &str = "history";
/// The information that a Cluster's agent reports.
const FACTS: &str = "facts";
const OPERATION: &str = "operationState";
const SYNC: &str = "sync";
/// The member of [`SYNC`] that copies the sources and the destination from the spec.
const COMPARED_TO: &str = "comparedTo";
/// The room that is reserved for what an edit adds. A typical history entry fits.
const GROWTH_BYTES: usize = 512;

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
    /// The size of the JSON that was parsed.
    parsed_bytes: usize,
}

impl<'a> PartialStatus<'a> {
    /// Parses the JSON of a status. Returns `None` if it does not have the usual shape.
    pub(super) fn parse(text: &'a str, unread: UnreadFields) -> Option<Self> {
        ObjectWork::Parse.count();
        let mut deserializer = serde_json::Deserializer::from_str(text);
        let status = Deserializer::deserialize_map(&mut deserializer, StatusVisitor(unread)).ok()?;
        Some(Self { parsed_bytes: text.len(), ..status })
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
        let unparsed: [(&[&str], Option<&RawValue>); 4] = [
            (&[HISTORY], self.history),
            (&[FACTS], self.facts),
            (&[OPERATION], self.operation),
            (&[SYNC, COMPARED_TO], self.compared_to),
        ];
        let history = self.opened_history();
        let mut fragments: Vec<RawFragment<'_>> =
            unparsed.into_iter().filter_map(|(path, raw)| Some((path, raw?.get()))).collect();
        // An edit may have replaced a placeholder.
        fragments.retain(|(path, _)| json::at(&self.value, path).is_some_and(Value::is_null));
        fragments.extend(history.as_deref().map(|text| ([HISTORY].as_slice(), text)));
        let mut text = String::with_capacity(self.parsed_bytes + GROWTH_BYTES);
        json::write_spliced(&mut text, &self.value, &fragments);
        text
    }

    /// Returns the JSON of a history in which numbers stand for entries.
    fn opened_history(&self) -> Option<String> {
        let entries = self.value.get(HISTORY)?.as_array().filter(|_| !self.entries.is_empty())?;
        let mut text = String::with_capacity(self.parsed_bytes);
        json::write_array(&mut text, entries, |text, entry| {
            match entry.as_u64().and_then(|position| self.entries.get(usize::try_from(position).ok()?)) {
                Some(raw) => text.push_str(raw.get()),
                None => json::write_spliced(text, entry, &[]),
            }
        });
        Some(text)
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
