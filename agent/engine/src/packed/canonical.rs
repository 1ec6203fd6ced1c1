//! Operations on JSON text that never build its tree.

use std::{collections::BTreeMap, fmt};

use serde_json::{Value, value::RawValue};

use super::parse_text;

/// JSON text with sorted keys and no whitespace, exactly as [`Value`] prints it. Equal values have equal text.
#[derive(Clone, PartialEq, Eq)]
pub struct CanonicalJson(pub(super) String);

impl CanonicalJson {
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns an object from the API server in the form that is stored. Adds `apiVersion` and `kind`, which list items omit, and
    /// drops the `managedFields` entries of subresources, which no comparison reads.
    #[must_use]
    pub fn into_live_object(self, api_version: &str, kind: &str) -> Self {
        let Some(mut fields) = member_texts(&self.0) else { return self };
        let metadata = fields.get("metadata").and_then(|metadata| without_subresource_managers(metadata));
        if metadata.is_none() && fields.contains_key("apiVersion") && fields.contains_key("kind") {
            return self;
        }
        let (api_version, kind) = (quote(api_version), quote(kind));
        fields.entry("apiVersion".to_owned()).or_insert(&api_version);
        fields.entry("kind".to_owned()).or_insert(&kind);
        fields.extend(metadata.as_deref().map(|metadata| ("metadata".to_owned(), metadata)));
        Self(join_members(&fields))
    }
}

impl fmt::Debug for CanonicalJson {
    /// Omits the content, which may be secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "CanonicalJson({} bytes)", self.0.len())
    }
}

/// Returns `metadata` without the `managedFields` entries of subresources, or `None` if it cannot have any.
fn without_subresource_managers(metadata: &str) -> Option<String> {
    let may_be_of_subresource = |text: &str| text.contains(r#""subresource":"#);
    let mut fields = may_be_of_subresource(metadata).then(|| member_texts(metadata))??;
    let is_for_whole_object = |entry: &&str| {
        let entry = may_be_of_subresource(entry).then(|| members(entry)).flatten().unwrap_or_default();
        entry.get("subresource").is_none_or(|name| parse_text(name.get()).as_str().is_none_or(str::is_empty))
    };
    let entries = elements(fields.get("managedFields")?)?;
    let kept: Vec<&str> = entries.into_iter().map(RawValue::get).filter(is_for_whole_object).collect();
    let kept = format!("[{}]", kept.join(","));
    fields.insert("managedFields".to_owned(), &kept);
    Some(join_members(&fields))
}

/// Splits a JSON object into its unparsed members. Returns `None` for other values.
pub(super) fn members(text: &str) -> Option<BTreeMap<String, &RawValue>> {
    text.starts_with('{').then(|| serde_json::from_str(text).ok()).flatten()
}

/// Splits a JSON array into its unparsed elements. Returns `None` for other values.
pub(super) fn elements(text: &str) -> Option<Vec<&RawValue>> {
    text.starts_with('[').then(|| serde_json::from_str(text).ok()).flatten()
}

/// Parses the selected members of a JSON object.
pub(super) fn parse_members(text: &str, is_selected: impl Fn(&str) -> bool) -> Value {
    let selected = members(text).unwrap_or_default().into_iter().filter(|(name, _)| is_selected(name));
    Value::Object(selected.map(|(name, raw)| (name, parse_text(raw.get()))).collect())
}

fn member_texts(text: &str) -> Option<BTreeMap<String, &str>> {
    Some(members(text)?.into_iter().map(|(name, raw)| (name, raw.get())).collect())
}

fn join_members(members: &BTreeMap<String, &str>) -> String {
    let length: usize = members.iter().map(|(name, value)| name.len() + value.len() + r#""":,"#.len()).sum();
    let mut text = String::with_capacity(length + "{}".len());
    text.push('{');
    for (index, (name, value)) in members.iter().enumerate() {
        if index > 0 {
            text.push(',');
        }
        text.push_str(&quote(name));
        text.push(':');
        text.push_str(value);
    }
    text.push('}');
    text
}

fn quote(string: &str) -> String {
    // Serializing a string cannot fail.
    serde_json::to_string(string).unwrap_or_default()
}

/// Heap bytes of the first B-tree node of a map, which has room for eleven members.
const MAP_BYTES: usize = 640;
/// Heap bytes of the first buffer of an array, which has room for four elements.
const ARRAY_BYTES: usize = 144;
/// Heap bytes of the smallest allocations for a key and a string value.
const MEMBER_BYTES: usize = 64;
/// Heap bytes of each further slot in a map or array that is half full.
const SLOT_BYTES: usize = 112;

/// Returns an estimate of the heap bytes of the [`Value`] that canonical text parses into.
pub(super) fn tree_bytes(text: &str) -> usize {
    let (mut total, mut in_string, mut is_escaped, mut previous) = (text.len(), false, false, 0);
    for byte in text.bytes() {
        if in_string {
            in_string = is_escaped || byte != b'"';
            is_escaped = !is_escaped && byte == b'\\';
            continue;
        }
        in_string = byte == b'"';
        total = total.saturating_add(match byte {
            b'}' if previous != b'{' => MAP_BYTES,
            b']' if previous != b'[' => ARRAY_BYTES,
            b':' => MEMBER_BYTES,
            b',' => SLOT_BYTES,
            _ => 0,
        });
        previous = byte;
    }
    total
}
