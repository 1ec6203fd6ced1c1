//! An encrypted file: everything that can be known about it without a key.

use std::fmt;

use windlass_formats::hex;
use windlass_model::ids::Digest;

use crate::{
    emit,
    error::SopsError,
    metadata::{Metadata, WrappedKey},
    parse::{self, ParsedFile},
    reference::{Encoding, Reference, Selection},
    tree::{Item, Leaf, Scalar, ValueType},
};

/// The start of every value that SOPS has encrypted.
pub const CIPHERTEXT_START: &str = "ENC[AES256_GCM,data:";
/// The maximum size of an encrypted file, which is also Flux's limit.
const FILE_BYTES_MAX: usize = 5 * 1024 * 1024;
/// The length of a file's identifier before hex encoding.
const ID_BYTES: usize = 16;

/// The format of an encrypted file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    Yaml,
    Json,
    Dotenv,
    Ini,
    /// Arbitrary content, stored as the value `data` of a JSON document.
    Binary,
}

/// A parsed file that SOPS has encrypted.
#[derive(Clone)]
pub struct SopsFile {
    path: String,
    text: String,
    id: String,
    pub(crate) format: Format,
    pub(crate) documents: Vec<Item>,
    pub(crate) leaves: Vec<Leaf>,
    pub(crate) metadata: Metadata,
    /// See [`Self::into_yaml_input`].
    pub(crate) is_yaml_input: bool,
}

impl fmt::Debug for SopsFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SopsFile").field("path", &self.path).field("format", &self.format).finish_non_exhaustive()
    }
}

impl SopsFile {
    /// Parses a file. The content determines the format, because files are often encrypted with `--input-type`.
    ///
    /// # Errors
    /// Returns [`SopsError::NoMetadata`] if SOPS has not written the file, and another error if the file is damaged or has no
    /// supported recipient.
    pub fn parse(path: &str, text: &str) -> Result<Self, SopsError> {
        let mut format = detect(text)?;
        if text.len() > FILE_BYTES_MAX {
            return Err(SopsError::Limit(format!("{FILE_BYTES_MAX} bytes")));
        }
        let ParsedFile { documents, leaves, metadata, .. } = parse::parse(format, text)?;
        let metadata = Metadata::read(&metadata)?;
        let has_only_data = matches!(documents.as_slice(), [Item::Map(entries)]
            if matches!(entries.as_slice(), [(key, Item::Leaf(_))] if key == "data"));
        if format == Format::Json && has_only_data && !path.ends_with(".json") {
            format = Format::Binary;
        }
        // The recipients are left out, so that `sops updatekeys` changes no generated name.
        let mut identity = format!("{format:?} {} {documents:?}", metadata.mac).into_bytes();
        identity.extend(leaves.iter().flat_map(|leaf| Digest::of(&leaf.stored.bytes).0));
        let id = hex::encode(Digest::of(&identity).0.get(..ID_BYTES).unwrap_or_default());
        Ok(Self {
            path: path.to_owned(),
            text: text.to_owned(),
            id,
            format,
            documents,
            leaves,
            metadata,
            is_yaml_input: false,
        })
    }

    /// Returns the file for use as manifests or Helm values. Its YAML is then written with merge keys, and without the
    /// documents that have only comments. The identifier and the positions of the values stay the same.
    #[must_use]
    pub fn into_yaml_input(self) -> Self {
        Self { is_yaml_input: self.format == Format::Yaml, ..self }
    }

    #[must_use]
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Returns the file as it is stored in Git.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Returns the identifier by which a [`Reference`] names the file. It changes with the encrypted content.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.id
    }

    #[must_use]
    pub const fn format(&self) -> Format {
        self.format
    }

    /// Returns the supported recipients.
    pub fn keys(&self) -> impl Iterator<Item = &WrappedKey> {
        self.metadata.groups.iter().flatten()
    }

    /// Returns a reference to a part of this file.
    #[must_use]
    pub fn reference(&self, selection: Selection, encoding: Encoding) -> Reference {
        Reference { file: self.id.clone(), selection, encoding }
    }

    /// Returns the documents without metadata, with a reference in place of each encrypted value.
    #[must_use]
    pub fn with_references(&self) -> Vec<u8> {
        self.with_replacements(|index, _| {
            Scalar::new(ValueType::Text, self.reference(Selection::Value(index), Encoding::Plain).to_string())
        })
    }

    /// Returns the documents without metadata, with a constant of the same type in place of each encrypted value.
    #[must_use]
    pub fn with_placeholders(&self) -> Vec<u8> {
        self.with_replacements(|_, leaf| match leaf.stored.text().rsplit(':').next() {
            Some("int]" | "float]") => Scalar::new(ValueType::Integer, "1"),
            Some("bool]") => Scalar::new(ValueType::Boolean, "True"),
            _ => Scalar::new(ValueType::Text, "placeholders"),
        })
    }

    fn with_replacements(&self, replace: impl Fn(usize, &Leaf) -> Scalar) -> Vec<u8> {
        let value = |(index, leaf): (usize, &Leaf)| match leaf.is_encrypted() {
            true => replace(index, leaf),
            false => leaf.stored.clone(),
        };
        emit::file(self, &self.leaves.iter().enumerate().map(value).collect::<Vec<_>>())
    }

    /// Returns the top-level keys with the position of their values, which are the variables of a dotenv file.
    pub fn variables(&self) -> impl Iterator<Item = (&str, usize)> {
        self.documents.iter().flat_map(emit::values_of)
    }
}

fn detect(text: &str) -> Result<Format, SopsError> {
    let has_line = |is_marker: fn(&str) -> bool| text.lines().any(is_marker);
    let last_value = text.rsplit_once(CIPHERTEXT_START).map(|(_, rest)| rest.trim_end());
    if last_value.is_some_and(|rest| !rest.contains([']', '\n', ' '])) {
        Err(SopsError::Malformed("it ends within an encrypted value".to_owned()))
    } else if text.trim_start().starts_with('{') && text.contains("\"sops\"") {
        Ok(Format::Json)
    } else if has_line(|line| line.starts_with("sops:")) {
        Ok(Format::Yaml)
    } else if has_line(|line| line == "[sops]") {
        Ok(Format::Ini)
    } else if has_line(|line| line.starts_with("sops_")) {
        Ok(Format::Dotenv)
    } else {
        Err(SopsError::NoMetadata)
    }
}
