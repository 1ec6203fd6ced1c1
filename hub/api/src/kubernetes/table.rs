//! Encodes objects, lists and watch events as full objects, as metadata only, or as a `meta.k8s.io/v1` Table.

use std::fmt::Write as _;

use serde_json::{Value, json};
use windlass_formats::time::Millis;
use windlass_hub_core::{ObjectKey, ObjectRecord};
use windlass_model::{ids::StateRevision, resource::Kind};

use super::{
    columns::{cells, columns},
    inventory,
    object::{View, partial},
    paging::ListMeta,
    query::Query,
    summary,
};
use crate::server::{error::ApiError, media::Representation};

/// The API version of `Table` and `PartialObjectMetadata`.
const META_VERSION: &str = "meta.k8s.io/v1";

/// The settings for encoding objects of one kind in a response.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Presentation {
    pub(crate) kind: Kind,
    pub(crate) form: Representation,
    included: IncludeObject,
    /// The current time, from which ages in table cells are computed.
    now: Millis,
}

/// The part of an object that a table row includes, as selected by the `includeObject` parameter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum IncludeObject {
    Nothing,
    Metadata,
    Object,
    /// A Windlass extension: only the fields that overview pages need.
    Summary,
    /// A Windlass extension: the sources of an Application and the versions that it runs.
    Inventory,
}

/// Whether a table includes its column definitions. A watch sends them only with its first event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Header {
    Present,
    Absent,
}

impl Presentation {
    pub(crate) fn new(kind: Kind, form: Representation, query: &Query, now: Millis) -> Result<Self, ApiError> {
        let included = match query.get("includeObject") {
            None | Some("Metadata") => IncludeObject::Metadata,
            Some("None") => IncludeObject::Nothing,
            Some("Object") => IncludeObject::Object,
            Some("Summary") => IncludeObject::Summary,
            Some("Inventory") if kind == Kind::Application => IncludeObject::Inventory,
            Some("Inventory") => {
                return Err(ApiError::bad_request("includeObject=Inventory is supported only for applications"));
            }
            Some(other) => return Err(ApiError::bad_request(format!("unrecognized includeObject value: {other:?}"))),
        };
        Ok(Self { kind, form, included, now })
    }

    /// Returns a copy that computes ages relative to `now`.
    pub(crate) const fn at(self, now: Millis) -> Self {
        Self { now, ..self }
    }

    pub(crate) fn object(
        &self,
        view: &View,
        key: &ObjectKey,
        record: &ObjectRecord,
        header: Header,
    ) -> Result<String, ApiError> {
        match self.form {
            Representation::Full => view.text(key, record).map(std::borrow::Cow::into_owned),
            Representation::Partial => Ok(partial(&mut view.with_shown_metadata(key, record)).to_string()),
            Representation::Table => {
                let mut row = String::new();
                self.row(view, key, record, &mut row)?;
                // `rows` is the last field of a table, so the row can be inserted before the closing brackets.
                let table = self.table(Vec::new(), record.revision, header).to_string();
                Ok([table.strip_suffix("]}").unwrap_or_default(), &row, "]}"].concat())
            }
        }
    }

    /// Appends the JSON of a list up to its first item. The caller must close the list with `]}`.
    pub(crate) fn begin_list(&self, meta: &ListMeta, text: &mut String) {
        let info = self.kind.info();
        let mut metadata = json!({"resourceVersion": meta.revision.to_string()});
        if !meta.token.is_empty() {
            crate::server::response::put(&mut metadata, "continue", json!(meta.token));
        }
        if let Some(remaining) = meta.remaining {
            crate::server::response::put(&mut metadata, "remainingItemCount", json!(remaining));
        }
        let (kind, version, rest) = match self.form {
            Representation::Table => {
                let columns = Value::Array(self.definitions());
                ("Table".to_owned(), META_VERSION.to_owned(), format!("\"columnDefinitions\":{columns},\"rows\""))
            }
            Representation::Full => (format!("{}List", info.name), info.api_version(), "\"items\"".to_owned()),
            Representation::Partial => {
                ("PartialObjectMetadataList".to_owned(), META_VERSION.to_owned(), "\"items\"".to_owned())
            }
        };
        // Writing to a String cannot fail.
        let _ = write!(text, "{{\"kind\":\"{kind}\",\"apiVersion\":\"{version}\",\"metadata\":{metadata},{rest}:[");
    }

    /// Appends one list item. Stored JSON is copied unchanged where possible, so a long list needs no parsing.
    pub(crate) fn item(
        &self,
        view: &View,
        key: &ObjectKey,
        record: &ObjectRecord,
        text: &mut String,
    ) -> Result<(), ApiError> {
        match self.form {
            Representation::Full => text.push_str(&view.text(key, record)?),
            Representation::Partial => text.push_str(&partial(&mut view.with_shown_metadata(key, record)).to_string()),
            Representation::Table => self.row(view, key, record, text)?,
        }
        Ok(())
    }

    /// Returns a key that is equal for presentations that encode an object identically, apart from its age.
    pub(crate) const fn shape(&self) -> (Representation, u8) {
        let included = match self.included {
            IncludeObject::Nothing => 0,
            IncludeObject::Metadata => 1,
            IncludeObject::Object => 2,
            IncludeObject::Summary => 3,
            IncludeObject::Inventory => 4,
        };
        (self.form, included)
    }

    /// Returns the object of a `BOOKMARK` watch event.
    pub(crate) fn bookmark(&self, revision: StateRevision, annotations: &Value, header: Header) -> Value {
        let info = self.kind.info();
        let mut metadata = json!({"resourceVersion": revision.to_string(), "creationTimestamp": null});
        if annotations.is_object() {
            crate::server::response::put(&mut metadata, "annotations", annotations.clone());
        }
        let partial = json!({"kind": "PartialObjectMetadata", "apiVersion": "meta.k8s.io/v1", "metadata": metadata});
        match self.form {
            Representation::Full => json!({"kind": info.name, "apiVersion": info.api_version(), "metadata": metadata}),
            Representation::Partial => partial,
            Representation::Table => {
                let cells: Vec<Value> = vec![json!(""); self.columns().len()];
                self.table(vec![json!({"cells": cells, "object": partial})], revision, header)
            }
        }
    }

    fn table(&self, rows: Vec<Value>, revision: StateRevision, header: Header) -> Value {
        let definitions = match header {
            Header::Absent => Vec::new(),
            Header::Present => self.definitions(),
        };
        json!({
            "kind": "Table", "apiVersion": "meta.k8s.io/v1", "metadata": {"resourceVersion": revision.to_string()},
            "columnDefinitions": definitions, "rows": rows,
        })
    }

    fn definitions(&self) -> Vec<Value> {
        let definition = |(name, kind, description, priority)| {
            let format = if name == "Name" { "name" } else { "" };
            json!({"name": name, "type": kind, "format": format, "description": description, "priority": priority})
        };
        self.columns().into_iter().map(definition).collect()
    }

    /// Returns the name, type, description and priority of each table column.
    fn columns(&self) -> Vec<(&'static str, &'static str, &'static str, u8)> {
        let undescribed = |(name, kind)| (name, kind, "", 0);
        if self.included == IncludeObject::Summary {
            summary::columns(self.kind).into_iter().map(undescribed).collect()
        } else if self.included == IncludeObject::Inventory {
            inventory::COLUMNS.into_iter().map(undescribed).collect()
        } else {
            columns(self.kind).iter().map(|it| (it.name, it.kind, it.description, it.priority)).collect()
        }
    }

    fn row(&self, view: &View, key: &ObjectKey, record: &ObjectRecord, text: &mut String) -> Result<(), ApiError> {
        // For most kinds, the stored object has all the fields that the cells need.
        let mut value = match (self.included, key.kind) {
            (IncludeObject::Summary, _) => return summary::row(view, key, record, text),
            (IncludeObject::Inventory, _) => {
                text.push_str(&inventory::row(view, key, record).to_string());
                return Ok(());
            }
            (IncludeObject::Object, _) | (_, Kind::Secret | Kind::Namespace | Kind::Rollout | Kind::Cluster) => {
                view.value(key, record)?
            }
            _ => view.with_corrected_health(key, record),
        };
        let cells = cells(self.kind, &value, self.now);
        let row = match self.included {
            IncludeObject::Nothing => json!({"cells": cells}),
            IncludeObject::Object | IncludeObject::Summary | IncludeObject::Inventory => {
                [("cells", cells.into()), ("object", value)].into_iter().collect()
            }
            IncludeObject::Metadata => json!({"cells": cells, "object": partial(&mut value)}),
        };
        text.push_str(&row.to_string());
        Ok(())
    }
}
