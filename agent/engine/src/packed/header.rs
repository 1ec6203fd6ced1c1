//! The metadata of a packed object, extracted once so that it can be read without parsing.

use serde_json::Value;
use windlass_formats::json;

use super::{
    Packed,
    canonical::{members, parse_members},
    parse_text,
};
use crate::{
    discovery::{self, GroupKind, Scope},
    metadata::{Metadata, is_control_annotation},
};

/// The position of each string in a [`Header`]. Names and values of the control annotations follow in pairs.
const API_VERSION: usize = 0;
const KIND: usize = 1;
const NAMESPACE: usize = 2;
const NAME: usize = 3;
const UID: usize = 4;
const RESOURCE_VERSION: usize = 5;
const OWNER_LABEL: usize = 6;
const ANNOTATIONS: usize = 7;

/// The values of [`Metadata`]. The strings share one allocation, because small objects would otherwise be mostly overhead.
pub(super) struct Header {
    strings: Box<str>,
    /// The offset at which each string ends.
    ends: Box<[u32]>,
    finalizers: Box<[Box<str>]>,
    defined_kind: Option<Box<(GroupKind, Scope)>>,
    has_owner_label: bool,
    is_controlled: bool,
    is_terminating: bool,
}

impl Header {
    pub(super) fn of(object: &Value) -> Self {
        let mut strings = vec![
            object.api_version(),
            object.kind(),
            object.namespace(),
            object.name(),
            object.uid(),
            object.resource_version(),
            object.owner_label().unwrap_or_default(),
        ];
        let annotations = json::at(object, &["metadata", "annotations"]).and_then(Value::as_object);
        for (key, value) in annotations.into_iter().flatten().filter(|(key, _)| is_control_annotation(key)) {
            strings.extend(value.as_str().into_iter().flat_map(|value| [key.as_str(), value]));
        }
        let mut end = 0;
        let ends = strings.iter().map(|string| {
            end += string.len();
            // The limits of manifests and of the API server are far lower.
            u32::try_from(end).unwrap_or(u32::MAX)
        });
        Self {
            ends: ends.collect(),
            strings: strings.concat().into(),
            finalizers: object.finalizers().into_iter().map(Box::from).collect(),
            defined_kind: discovery::defined_by(object).map(Box::new),
            has_owner_label: object.owner_label().is_some(),
            is_controlled: object.is_controlled(),
            is_terminating: object.is_terminating(),
        }
    }

    pub(super) fn defined_kind(&self) -> Option<&(GroupKind, Scope)> {
        self.defined_kind.as_deref()
    }

    fn string(&self, index: usize) -> &str {
        let end_of = |index: usize| usize::try_from(*self.ends.get(index)?).ok();
        let start = index.checked_sub(1).and_then(end_of).unwrap_or(0);
        end_of(index).and_then(|end| self.strings.get(start..end)).unwrap_or_default()
    }
}

/// Parses only the fields of an object that [`Header::of`] reads.
pub(super) fn outline(text: &str) -> Value {
    let fields = members(text).unwrap_or_default();
    let field = |name: &str| fields.get(name).map(|raw| raw.get());
    let mut outline = Value::Null;
    for name in ["apiVersion", "kind"] {
        json::set(&mut outline, &[name], field(name).map(parse_text).unwrap_or_default());
    }
    let mut metadata = parse_members(field("metadata").unwrap_or_default(), |name| name != "managedFields");
    if let Some(Value::Object(annotations)) = metadata.get_mut("annotations") {
        annotations.retain(|key, _| is_control_annotation(key));
    }
    json::set(&mut outline, &["metadata"], metadata);
    if outline.kind() == "CustomResourceDefinition" {
        let spec = parse_members(field("spec").unwrap_or_default(), |name| matches!(name, "group" | "names" | "scope"));
        json::set(&mut outline, &["spec"], spec);
    }
    outline
}

impl Metadata for Packed {
    fn api_version(&self) -> &str {
        self.0.header.string(API_VERSION)
    }

    fn kind(&self) -> &str {
        self.0.header.string(KIND)
    }

    fn namespace(&self) -> &str {
        self.0.header.string(NAMESPACE)
    }

    fn name(&self) -> &str {
        self.0.header.string(NAME)
    }

    fn uid(&self) -> &str {
        self.0.header.string(UID)
    }

    fn resource_version(&self) -> &str {
        self.0.header.string(RESOURCE_VERSION)
    }

    fn owner_label(&self) -> Option<&str> {
        self.0.header.has_owner_label.then(|| self.0.header.string(OWNER_LABEL))
    }

    fn control_annotation(&self, key: &str) -> Option<&str> {
        debug_assert!(
            is_control_annotation(key),
            "{key} is not one of the annotations that are cached separately from the packed object; parse the whole \
             object to read this annotation"
        );
        let header = &self.0.header;
        let index = (ANNOTATIONS..header.ends.len()).step_by(2).find(|index| header.string(*index) == key)?;
        Some(header.string(index + 1))
    }

    fn finalizers(&self) -> Vec<&str> {
        self.0.header.finalizers.iter().map(|finalizer| &**finalizer).collect()
    }

    fn is_controlled(&self) -> bool {
        self.0.header.is_controlled
    }

    fn is_terminating(&self) -> bool {
        self.0.header.is_terminating
    }
}
