//! Typed, read-only views of Windlass's own kinds, as the hub API returns them.
//!
//! A client can be older or newer than its hub, so a view borrows the JSON and never fails. A missing or mistyped field
//! reads as `""`, `0`, `false`, `None` or an empty list, and an unknown enum value keeps its text. The JSON itself stays
//! complete, so that it can be printed or written back with the fields that this Windlass version does not know.
//!
//! Each view declares its fields once. Tests compare its [`Shape`] with the schema and with the objects that the hub
//! writes.

mod cluster;
mod diff;
mod explanation;
mod field;
mod recovery;
mod rollback;
mod rollout;
#[cfg(test)]
mod tests;

use serde_json::Value;

use self::field::view;
pub use self::{
    cluster::*,
    diff::*,
    explanation::*,
    field::{Field, OpenEnum, Shape},
    recovery::*,
    rollback::*,
    rollout::*,
};

view! {
    /// The `metadata` of an object.
    pub struct MetadataRef<'a> {
        name: &'a str = "name",
        namespace: &'a str = "namespace",
        uid: &'a str = "uid",
        resource_version: &'a str = "resourceVersion",
        creation_timestamp: &'a str = "creationTimestamp",
        labels: Option<&'a Value> = "labels",
        annotations: Option<&'a Value> = "annotations",
    }
}
