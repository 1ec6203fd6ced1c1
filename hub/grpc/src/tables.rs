//! The methods and messages of Argo CD's API. `tests/tools/grpctables` generates `argo.json`.

use std::{collections::BTreeMap, sync::LazyLock};

use serde::Deserialize;

/// The embedded tables. A test checks that they parse.
pub(crate) static TABLES: LazyLock<Tables> =
    LazyLock::new(|| serde_json::from_str(include_str!("argo.json")).unwrap_or_default());

#[derive(Debug, Default, Deserialize)]
pub(crate) struct Tables {
    pub(crate) methods: BTreeMap<String, Method>,
    pub(crate) messages: BTreeMap<String, Vec<Field>>,
}

/// A gRPC method of Argo CD with its HTTP rule.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Method {
    pub(crate) input: String,
    pub(crate) output: String,
    #[serde(default)]
    pub(crate) streams_input: bool,
    #[serde(default)]
    pub(crate) streams_output: bool,
    pub(crate) verb: String,
    /// The path templates, such as `/api/v1/projects/{project.metadata.name}`, with the most specific one first.
    pub(crate) paths: Vec<String>,
    /// The field that is the request's body: `*` for the whole message, and empty for none.
    #[serde(default)]
    pub(crate) body: String,
}

impl Method {
    /// Returns the method at a path such as `/version.VersionService/Version`.
    #[must_use]
    pub fn at(path: &str) -> Option<&'static Self> {
        TABLES.methods.get(path)
    }

    /// Returns whether the request is a stream, which uploads files.
    #[must_use]
    pub const fn streams_input(&self) -> bool {
        self.streams_input
    }

    /// Returns whether the response is a stream. The REST API sends it as one JSON object per line.
    #[must_use]
    pub const fn streams_output(&self) -> bool {
        self.streams_output
    }
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Field {
    pub(crate) number: u32,
    /// The name in JSON.
    pub(crate) name: String,
    #[serde(rename = "type")]
    pub(crate) kind: FieldType,
    #[serde(default)]
    pub(crate) shape: FieldShape,
    /// Whether clients reject a message without this field.
    #[serde(default)]
    pub(crate) required: bool,
}

#[derive(Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum FieldType {
    String,
    /// Base64 in JSON.
    Bytes,
    Bool,
    Integer,
    Unsigned,
    /// An RFC 3339 string in JSON. Fractions of a second are dropped.
    Time,
    /// Any JSON value, which protobuf carries as text in field 1 of a message.
    Json,
    IntOrString,
    Message(String),
}

/// How a field appears in JSON. Go clients send every field that is not a pointer, even if it is empty.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum FieldShape {
    /// An empty value means that the field is absent.
    #[default]
    OmitEmpty,
    /// An empty value is written.
    Always,
    /// A pointer in Go, so `false`, `0` and `{}` differ from an absent field.
    Optional,
    List,
    /// A map with string keys.
    Map,
    /// A message whose fields are written as fields of its parent.
    Inline,
    /// An inlined pointer. It is present if one of its fields is.
    OptionalInline,
}

/// Returns the fields of a message.
pub(crate) fn fields_of(message: &str) -> &'static [Field] {
    TABLES.messages.get(message).map(Vec::as_slice).unwrap_or_default()
}
