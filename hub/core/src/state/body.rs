//! Reads and replaces parts of an object's stored JSON without parsing the rest.
//!
//! Most writes in a fleet change only a status. The *head* of an object is everything before its status, which includes
//! its metadata and its spec, because keys are sorted.
//!
//! Invariant: every function here has the same result, byte for byte, as parsing and serializing the whole object. Hubs
//! of different Windlass versions therefore store the same state.

mod basis;
mod partial_status;
mod replaced;
#[cfg(test)]
mod tests;
mod text;

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use serde::Deserialize;
use serde_json::{Map, Value, value::RawValue};
use windlass_formats::json;
use windlass_model::ids::StateRevision;

pub(crate) use self::{
    basis::{ApplicationBasis, ClusterBasis, ClusterCounters, CounterPositions, StatusBasis},
    partial_status::{PartialStatus, UnreadFields},
};
pub use self::{replaced::KeptRevision, text::Body};
use super::{ObjectRecord, lookups};
use crate::work::ObjectWork;

/// The text between the previous member of an object and its status.
const STATUS_KEY: &str = ",\"status\":";

/// The positions of the parts of an object's JSON.
#[derive(Clone, Debug)]
pub(super) struct BodyLayout {
    /// The value of `metadata.resourceVersion`, with its quotes.
    version: Range<usize>,
    /// The value of `metadata.annotations`, or an empty range. It precedes the resource version, so it never moves.
    pub(super) annotations: Range<usize>,
    /// Whether the top-level field `operation` is an object.
    pub(super) has_operation: bool,
    pub(super) spec: Option<Range<usize>>,
    /// [`STATUS_KEY`] and the status. Without a status, it is the empty range at which one belongs.
    status: Range<usize>,
}

/// A [`BodyLayout`] in half the space, because every object keeps one.
#[derive(Clone, Copy, Debug)]
pub(super) struct PackedLayout {
    /// The ranges in the order of their fields. That of a missing spec is empty.
    ranges: [(u32, u32); 4],
    has_operation: bool,
}

impl PackedLayout {
    pub(super) fn unpack(self) -> Option<BodyLayout> {
        let widen = |(start, end): (u32, u32)| Some(usize::try_from(start).ok()?..usize::try_from(end).ok()?);
        let [version, annotations, spec, status] = self.ranges.map(widen);
        let (spec, has_operation) = (spec.filter(|spec| !spec.is_empty()), self.has_operation);
        Some(BodyLayout { version: version?, annotations: annotations?, has_operation, spec, status: status? })
    }
}

impl BodyLayout {
    pub(super) fn pack(&self) -> Option<PackedLayout> {
        let narrow = |range: &Range<usize>| u32::try_from(range.start).ok().zip(u32::try_from(range.end).ok());
        let spec = self.spec.clone().unwrap_or_default();
        let ranges = [narrow(&self.version)?, narrow(&self.annotations)?, narrow(&spec)?, narrow(&self.status)?];
        Some(PackedLayout { ranges, has_operation: self.has_operation })
    }

    /// Returns `None` for JSON that the state machine has not written.
    pub(super) fn of(body: &str) -> Option<Self> {
        #[derive(Deserialize)]
        struct Metadata<'a> {
            #[serde(borrow, rename = "resourceVersion")]
            version: &'a RawValue,
            #[serde(borrow, default)]
            annotations: Option<&'a RawValue>,
        }
        ObjectWork::Parse.count();
        let members: BTreeMap<String, &RawValue> = serde_json::from_str(body).ok()?;
        let position = |raw: &RawValue| position_in(body, raw);
        let metadata: Metadata<'_> = serde_json::from_str(members.get("metadata")?.get()).ok()?;
        let head = members.iter().take_while(|(name, _)| name.as_str() < "status");
        let start = head.map(|(_, raw)| position(raw)).try_fold(0, |end, member| Some(end.max(member?.end)))?;
        let end = match members.get("status") {
            Some(status) => position(status).filter(|it| body.get(start..it.start) == Some(STATUS_KEY))?.end,
            None => start,
        };
        let spec = members.get("spec").and_then(|spec| position(spec));
        Some(Self {
            version: position(metadata.version)?,
            annotations: metadata.annotations.and_then(position).unwrap_or_default(),
            has_operation: members.get("operation").is_some_and(|operation| lookups::is_object(operation.get())),
            spec,
            status: start..end,
        })
    }
}

/// Returns the position of a raw value that was parsed from `text`. It is a slice of `text`, so its address gives its position.
fn position_in(text: &str, raw: &RawValue) -> Option<Range<usize>> {
    let start = raw.get().as_ptr().addr().checked_sub(text.as_ptr().addr())?;
    Some(start..start + raw.get().len())
}

/// Parses a part of a stored object.
fn parse_part<'a, T: Deserialize<'a>>(text: &'a str) -> Option<T> {
    ObjectWork::Parse.count();
    serde_json::from_str(text).ok()
}

impl ObjectRecord {
    /// Returns the start of the JSON, up to the status. It is for text searches, and is not valid JSON.
    pub(super) fn head_text(&self) -> &str {
        self.layout()
            .and_then(|layout| self.body.serialized().get(..layout.status.start))
            .unwrap_or_else(|| self.body.serialized())
    }

    /// Returns the object's JSON without its status.
    pub(crate) fn text_without_status(&self) -> String {
        let parts = self.layout().and_then(|it| {
            Some([self.body.serialized().get(..it.status.start)?, self.body.serialized().get(it.status.end..)?])
        });
        parts.map_or_else(
            || {
                let mut value = self.value();
                json::remove(&mut value, &["status"]);
                value.to_string()
            },
            |parts| parts.concat(),
        )
    }

    /// Returns whether two revisions of an object differ in nothing but their resource version.
    #[must_use]
    pub fn has_content_of(&self, other: &Self) -> bool {
        other.with_revision(self.revision).is_some_and(|other| other == *self)
    }

    /// Returns whether two revisions of an object have the same metadata and spec. Unlike [`Self::head_id`], it gives the
    /// same result on every hub.
    pub(crate) fn has_head_of(&self, other: &Self) -> bool {
        let (own, other) = (self.head_parts(), other.head_parts());
        own.is_some() && own == other
    }

    /// Returns the JSON before and after the resource version, up to the status.
    fn head_parts(&self) -> Option<[&str; 2]> {
        let (layout, text) = (self.layout()?, self.body.serialized());
        Some([text.get(..layout.version.start)?, text.get(layout.version.end..layout.status.start)?])
    }

    /// Parses the object without its status.
    #[must_use]
    pub fn value_without_status(&self) -> Value {
        parse_part(&self.text_without_status()).unwrap_or_default()
    }

    /// Parses an Application with null in place of `status.history`, which is most of its JSON. Also returns the history
    /// as raw JSON, if there is one. A history that is not shown as it is stored is parsed with the rest.
    #[must_use]
    pub fn value_without_history(&self) -> (Value, Option<&RawValue>) {
        let is_shown_as_stored = |status: &PartialStatus<'_>| {
            status.has_only_history() && !crate::status::cluster_values::is_recorded(&status.value)
        };
        let Some(status) = self.partial_status().filter(is_shown_as_stored) else {
            return (self.value(), None);
        };
        let (mut value, history) = (self.value_without_status(), status.history());
        json::set(&mut value, &["status"], status.into_value());
        (value, history)
    }

    /// Returns an object that has only the status, without an Application's history or a Cluster's facts.
    pub fn brief_status(&self) -> Value {
        let only = |status: PartialStatus<'_>| Map::from_iter([("status".to_owned(), status.into_value())]).into();
        self.partial_status().map_or_else(|| self.value(), only)
    }

    /// Returns the `status.facts` of a Cluster.
    #[must_use]
    pub fn facts(&self) -> Option<Value> {
        match self.partial_status() {
            Some(status) => parse_part(status.facts()?.get()),
            None => json::remove(&mut self.value(), &["status", "facts"]),
        }
    }

    pub(crate) fn has_spec(&self) -> bool {
        self.layout().map_or_else(|| self.spec().is_some(), |layout| layout.spec.is_some())
    }

    pub fn spec(&self) -> Option<Value> {
        match self.layout() {
            Some(layout) => parse_part(self.body.serialized().get(layout.spec?)?),
            None => json::remove(&mut self.value(), &["spec"]),
        }
    }

    /// Returns the status with its long fields unparsed, or `None` if there is no status of the usual shape.
    pub(crate) fn partial_status(&self) -> Option<PartialStatus<'_>> {
        self.status_without(UnreadFields::default())
    }

    /// Returns the status like [`Self::partial_status`], with more fields unparsed.
    pub(crate) fn status_without(&self, unread: UnreadFields) -> Option<PartialStatus<'_>> {
        PartialStatus::parse(self.status_text()?, unread)
    }

    /// Returns the whole status, or `None` if there is none or the state machine has not written this record.
    pub(crate) fn parsed_status(&self) -> Option<Value> {
        parse_part(self.status_text()?)
    }

    /// Returns the JSON of the object's status, for a search that is cheaper than parsing it.
    #[must_use]
    pub fn status_text(&self) -> Option<&str> {
        self.body.serialized().get(self.layout()?.status)?.strip_prefix(STATUS_KEY)
    }

    /// Returns the next revision of this object, with another status. Returns `None` if the state machine has not
    /// written this record.
    pub(crate) fn with_status(&self, status: &str, revision: StateRevision) -> Option<Self> {
        self.with_status_member([STATUS_KEY, status], revision)
    }

    /// Returns the next revision of this object, with the same content.
    pub(crate) fn with_revision(&self, revision: StateRevision) -> Option<Self> {
        self.with_status_member(["", self.body.serialized().get(self.layout()?.status)?], revision)
    }

    fn with_status_member(&self, [key, status]: [&str; 2], revision: StateRevision) -> Option<Self> {
        let (old, version) = (self.layout()?, format!("\"{revision}\""));
        let (before, between) = (
            self.body.serialized().get(..old.version.start)?,
            self.body.serialized().get(old.version.end..old.status.start)?,
        );
        let body = [before, &version, between, key, status, self.body.serialized().get(old.status.end..)?].concat();
        let moved = |position: usize| position + version.len() - old.version.len();
        let layout = BodyLayout {
            version: old.version.start..moved(old.version.end),
            annotations: old.annotations.clone(),
            has_operation: old.has_operation,
            spec: old.spec.as_ref().map(|spec| moved(spec.start)..moved(spec.end)),
            status: moved(old.status.start)..moved(old.status.start) + key.len() + status.len(),
        };
        Some(Self {
            uid: self.uid.clone(),
            revision,
            generation: self.generation,
            labels: Arc::clone(&self.labels),
            owners: Arc::clone(&self.owners),
            deleting: self.deleting,
            body: body.into(),
            sealed: self.sealed.clone(),
            known: self.known.for_new_status(&layout),
        })
    }
}
