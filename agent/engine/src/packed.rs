//! Manifests and live objects as compact bytes.
//!
//! A parsed JSON tree takes up to 40 times the bytes of its text. Therefore no manifest and no live object is stored parsed: each is
//! a [`Packed`], and a tree exists only while one object is being evaluated. Code that loops over all objects reads their
//! [`Metadata`], which needs no parsing.

mod canonical;
mod edit;
mod header;
mod narrow;
mod printer;

use std::{
    borrow::Cow,
    fmt,
    sync::{Arc, Weak},
};

use serde_json::Value;
use windlass_compression::{compress_for_memory, decompress};

pub use self::canonical::CanonicalJson;
pub(crate) use self::narrow::parse_for_comparison;
use self::{edit::TextEdit, header::Header};
use crate::{
    discovery::{GroupKind, Scope},
    metadata::Metadata as _,
};

/// Shorter texts are not compressed, because they would save few bytes for the CPU time.
const COMPRESSED_FROM: usize = 1024;

/// An immutable Kubernetes object, stored as canonical JSON and compressed if it is large. Cheap to clone.
#[derive(Clone)]
pub struct Packed(Arc<PackedObject>);

/// A reference to a [`Packed`] that does not keep its content in memory.
#[derive(Clone, Debug)]
pub struct WeakPacked(Weak<PackedObject>);

impl WeakPacked {
    /// Returns the object if it is still in memory.
    #[must_use]
    pub fn upgrade(&self) -> Option<Packed> {
        self.0.upgrade().map(Packed)
    }
}

struct PackedObject {
    header: Header,
    content: Content,
}

enum Content {
    Plain(Box<str>),
    Compressed {
        bytes: Box<[u8]>,
        text_len: usize,
    },
    /// The text of another object, with a small edit.
    Edited(Box<(Packed, TextEdit)>),
}

impl Packed {
    /// Packs a parsed object.
    #[must_use]
    pub fn of(object: &Value) -> Self {
        Self::new(Header::of(object), &object.to_string())
    }

    /// Packs JSON without building its tree.
    #[must_use]
    pub fn from_json(json: &CanonicalJson) -> Self {
        Self::new(Header::of(&header::outline(json.as_str())), json.as_str())
    }

    fn new(header: Header, text: &str) -> Self {
        let frame = (text.len() >= COMPRESSED_FROM).then(|| compress_for_memory(text.as_bytes()).ok()).flatten();
        let content = match frame.filter(|frame| frame.len() < text.len()) {
            Some(frame) => Content::Compressed { bytes: frame.into(), text_len: text.len() },
            None => Content::Plain(text.into()),
        };
        Self(Arc::new(PackedObject { header, content }))
    }

    #[must_use]
    pub fn downgrade(&self) -> WeakPacked {
        WeakPacked(Arc::downgrade(&self.0))
    }

    /// Returns a number that only this object and its clones have, as long as one of them exists.
    pub(crate) fn address(&self) -> usize {
        Arc::as_ptr(&self.0).addr()
    }

    /// Packs an edited copy of this object. Unless the edit is large, both share the bytes that it did not change.
    pub(crate) fn repack(&self, edited: &Value) -> Self {
        let (old, new) = (self.text(), edited.to_string());
        if new == old {
            return self.clone();
        }
        let header = Header::of(edited);
        match TextEdit::between(&old, &new) {
            Some(edit) => {
                let content = Content::Edited(Box::new((self.clone(), edit)));
                Self(Arc::new(PackedObject { header, content }))
            }
            None => Self::new(header, &new),
        }
    }

    /// Returns the canonical JSON: sorted keys and no whitespace.
    #[must_use]
    pub fn text(&self) -> Cow<'_, str> {
        match &self.0.content {
            Content::Plain(text) => Cow::Borrowed(text),
            Content::Compressed { bytes, text_len } => {
                // This process compressed the text, so the frame is valid.
                let text = decompress(bytes, *text_len).ok().and_then(|text| String::from_utf8(text).ok());
                debug_assert!(text.is_some());
                Cow::Owned(text.unwrap_or_default())
            }
            Content::Edited(edited) => Cow::Owned(edited.1.apply(&edited.0.text())),
        }
    }

    /// Returns the length of [`Self::text`] without decompressing it.
    #[must_use]
    pub fn text_len(&self) -> usize {
        match &self.0.content {
            Content::Plain(text) => text.len(),
            Content::Compressed { text_len, .. } => *text_len,
            Content::Edited(edited) => edited.1.new_len(edited.0.text_len()),
        }
    }

    /// Returns the parsed object. Drop it before parsing the next one.
    #[must_use]
    pub fn parse(&self) -> Value {
        parse_text(&self.text())
    }

    /// Returns the parsed object with only the named top-level fields.
    #[must_use]
    pub fn parse_fields(&self, fields: &[&str]) -> Value {
        canonical::parse_members(&self.text(), |name| fields.contains(&name))
    }

    /// Returns an estimate of the heap bytes that [`Self::parse`] allocates.
    #[must_use]
    pub fn tree_bytes(&self) -> usize {
        canonical::tree_bytes(&self.text())
    }

    /// Returns the object reduced to its [`crate::Metadata`], which is enough to delete or untrack it.
    #[must_use]
    pub fn without_content(&self) -> Self {
        Self::of(&header::outline(&self.text()))
    }

    /// Returns the kind and scope that the object defines, if it is a CustomResourceDefinition.
    pub(crate) fn defined_kind(&self) -> Option<&(GroupKind, Scope)> {
        self.0.header.defined_kind()
    }
}

impl PartialEq for Packed {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || (self.text_len() == other.text_len() && self.text() == other.text())
    }
}

impl fmt::Debug for Packed {
    /// Names the object and omits its content, which may be secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Packed({})", self.key())
    }
}

/// Parses text that was validated when it was packed.
fn parse_text(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_default()
}

#[cfg(test)]
mod tests;
