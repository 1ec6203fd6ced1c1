//! The content of a SOPS file, in the order of the file, which the MAC depends on.

/// The type of a value, as SOPS records it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ValueType {
    Text,
    Integer,
    Float,
    Boolean,
    Time,
}

/// A value in the form that SOPS encrypts and hashes.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Scalar {
    pub(crate) value_type: ValueType,
    pub(crate) bytes: Vec<u8>,
}

impl Scalar {
    pub(crate) fn new(value_type: ValueType, text: impl Into<String>) -> Self {
        Self { value_type, bytes: text.into().into_bytes() }
    }

    pub(crate) fn text(&self) -> std::borrow::Cow<'_, str> {
        String::from_utf8_lossy(&self.bytes)
    }
}

/// A node of a document. The values are stored separately, so that one structure serves ciphertext, references and plaintext.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Item {
    Null,
    /// The position of a value among all values of the file.
    Leaf(usize),
    List(Vec<Self>),
    Map(Vec<(String, Self)>),
}

/// One value of a file as it is stored.
#[derive(Clone)]
pub(crate) struct Leaf {
    /// The keys from the root to the value, each followed by a colon. SOPS authenticates this with the value.
    pub(crate) path: String,
    pub(crate) stored: Scalar,
}

impl Leaf {
    pub(crate) fn is_encrypted(&self) -> bool {
        self.stored.bytes.starts_with(crate::file::CIPHERTEXT_START.as_bytes())
    }

    /// Returns the path as it appears in messages.
    pub(crate) fn field(&self) -> String {
        self.path.trim_end_matches(':').replace(':', ".")
    }
}
