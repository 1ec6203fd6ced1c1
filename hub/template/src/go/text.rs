//! Go strings, which are byte sequences that need not be valid UTF-8 (for example the result of `b64dec`, or a keystore
//! file in a chart).

use std::{
    borrow::{Borrow, Cow},
    fmt,
    rc::Rc,
};

/// A Go string. It is cheap to clone and compares bytewise, as in Go.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Text(Rc<[u8]>);

impl Text {
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.0
    }

    /// Converts to UTF-8, replacing each invalid byte with U+FFFD.
    #[must_use]
    pub fn to_str(&self) -> Cow<'_, str> {
        lossy(&self.0)
    }
}

impl From<&[u8]> for Text {
    fn from(bytes: &[u8]) -> Self {
        Self(bytes.into())
    }
}

impl From<Vec<u8>> for Text {
    fn from(bytes: Vec<u8>) -> Self {
        Self(bytes.into())
    }
}

impl From<&str> for Text {
    fn from(text: &str) -> Self {
        Self(text.as_bytes().into())
    }
}

impl From<String> for Text {
    fn from(text: String) -> Self {
        Self(text.into_bytes().into())
    }
}

impl Borrow<[u8]> for Text {
    fn borrow(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Debug for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&*self.to_str(), f)
    }
}

/// Decodes `bytes` as UTF-8, replacing each invalid byte with U+FFFD as Go does.
pub(crate) fn lossy(bytes: &[u8]) -> Cow<'_, str> {
    if let Ok(text) = str::from_utf8(bytes) {
        return Cow::Borrowed(text);
    }
    let mut output = String::with_capacity(bytes.len());
    for chunk in chunks(bytes) {
        match chunk {
            Chunk::Text(text) => output.push_str(text),
            Chunk::Invalid(_) => output.push(char::REPLACEMENT_CHARACTER),
        }
    }
    Cow::Owned(output)
}

/// A run of valid UTF-8, or one invalid byte, in a Go string.
#[derive(Clone, Copy, Debug)]
pub(super) enum Chunk<'b> {
    Text(&'b str),
    Invalid(u8),
}

/// Splits `bytes` into valid UTF-8 runs and single invalid bytes.
pub(super) fn chunks(bytes: &[u8]) -> impl Iterator<Item = Chunk<'_>> {
    bytes.utf8_chunks().flat_map(|chunk| {
        let text = Some(chunk.valid()).filter(|text| !text.is_empty()).map(Chunk::Text);
        text.into_iter().chain(chunk.invalid().iter().copied().map(Chunk::Invalid))
    })
}
