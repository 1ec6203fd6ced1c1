//! The one door through which YAML enters and leaves Windlass.
//!
//! The event parser comes from a crate (plain texts take a shorter way to the same nodes); what a scalar *means* and how a value is *printed* is ours, because
//! Kubernetes tools read and write YAML as Go's `sigs.k8s.io/yaml` does (YAML 1.1 words, octal numbers, its
//! quoting and its key order), and manifests must come out byte for byte the same.
//!
//! - [`parse_documents`] gives [`Document`]s of [`Node`]s: style, tag and line are kept for the renderer.
//! - [`values`] and [`value`] give `serde_json` values for everyone else.
//! - [`outline`] says where each node stands, for tools that point or edit.
//! - [`to_yaml`] and [`to_yaml_documents`] print.
//!
//! Nothing here reads a file, a clock or the environment, and nothing panics on input: text is bounded by
//! [`Limits`], aliases are expanded under the same bound, and every error names line and column.

mod emit;
mod fold;
mod load;
mod merge;
mod node;
mod number;
mod outline;
mod plain;
mod resolve;
mod timestamp;
mod value;

use std::borrow::Cow;

pub use self::{
    emit::{to_yaml, to_yaml_documents, to_yaml_pretty},
    node::{Node, Scalar, Style, Tag},
    number::{json_float, json_number_text, plain_float},
    outline::{Outline, OutlineContent, Place, outline},
    plain::{Build, Plain},
    resolve::{Resolved, resolve},
};

/// Which Go library the text is read as.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    /// `sigs.k8s.io/yaml` (YAML 1.1): `yes`, `on`, `n` are booleans, keys become text. kubectl and Argo CD read so.
    Sigs,
    /// `kyaml` (yaml.v3): only `true` and `false` are booleans, timestamps are timestamps. Kustomize reads so.
    Kyaml,
}

/// What a mapping key that stands twice means.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DuplicateKeys {
    /// An error in every document.
    Error,
    /// The two values are merged deeply (lists joined without doubles), with a warning.
    Merge,
    /// The later value counts, with a warning, as in Go where nothing is checked.
    LastWins,
    /// Merged in documents of the API group `argoproj.io`, where people write `syncPolicy` twice and mean both; an error in all
    /// others.
    MergeInArgo,
}

/// Bounds on one text; each error names the limit it met.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Bytes of text.
    pub bytes: usize,
    /// Levels of nesting. Everything downstream recurses over the tree, so this bounds stack use too.
    pub depth: usize,
    /// Documents in one text.
    pub documents: usize,
    /// Nodes of all documents together, those copied for aliases included: bounds "billion laughs".
    pub nodes: usize,
    /// Bytes of text that anchors and aliases copy, in all documents together: one long text may have many aliases.
    pub copied_bytes: usize,
}

impl Limits {
    pub const DEFAULT: Self =
        Self { bytes: 16 << 20, depth: 128, documents: 10_000, nodes: 4_000_000, copied_bytes: 64 << 20 };
}

impl Default for Limits {
    fn default() -> Self {
        Self::DEFAULT
    }
}

/// How to read a text.
#[derive(Debug, Clone, Copy)]
pub struct Options {
    /// The resolver of plain scalars.
    pub dialect: Dialect,
    /// The duplicate key policy.
    pub duplicates: DuplicateKeys,
    pub limits: Limits,
}

impl Default for Options {
    fn default() -> Self {
        Self { dialect: Dialect::Sigs, duplicates: DuplicateKeys::Error, limits: Limits::default() }
    }
}

/// One document of a stream; documents that are empty or null are left out.
#[derive(Debug, Clone)]
pub struct Document {
    pub node: Node,
    /// Line of the first token, from 1.
    pub line: u32,
    /// Keys that stood twice, or that a merge key replaced.
    pub warnings: Vec<Warning>,
}

/// A document as a JSON value.
#[derive(Debug, Clone, PartialEq)]
pub struct ValueDocument {
    pub value: serde_json::Value,
    /// Line of the first token, from 1.
    pub line: u32,
    /// Keys that stood twice, or that a merge key replaced.
    pub warnings: Vec<Warning>,
}

/// Something that was accepted, but that its author should know.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Warning {
    /// Line, from 1.
    pub line: u32,
    /// What was done.
    pub message: String,
}

/// Why a text was refused, and where.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}, column {column}: {kind}")]
pub struct Error {
    /// Line, from 1.
    pub line: u32,
    /// Column in characters, from 1.
    pub column: u32,
    pub kind: ErrorKind,
}

impl Error {
    /// The same in the words of go-yaml, for those who compare what its users see.
    #[must_use]
    pub fn in_go_words(&self) -> String {
        const UNKNOWN: &str = "found character that cannot start any token";
        let message = self.kind.to_string();
        let told = |text: &str| message.contains(text);
        let (message, line) = if let Some(place) = message.find("did not find expected") {
            // What its parser finds has the line before.
            (message.get(place..).unwrap_or_default(), self.line.saturating_sub(1))
        } else if told("invalid trailing content") {
            ("did not find expected key", self.line.saturating_sub(1))
        } else if told("unexpected character") || told("tabs disallowed") {
            (UNKNOWN, self.line)
        } else {
            (message.as_str(), self.line)
        };
        // The first line has no number.
        if line > 1 { format!("yaml: line {line}: {message}") } else { format!("yaml: {message}") }
    }
}

/// The causes of [`Error`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ErrorKind {
    /// Not UTF-8.
    #[error("the text is not valid UTF-8")]
    Encoding,
    /// Not YAML.
    #[error("{0}")]
    Syntax(String),
    /// A key stands twice; worded as Go words it.
    #[error("mapping key \"{key}\" already defined at line {first_line}")]
    DuplicateKey {
        key: String,
        /// Where it stood first.
        first_line: u32,
    },
    /// A scalar does not fit its explicit tag. The scalar is not quoted, because it may be the value of a Secret.
    #[error("cannot decode the value as {tag}")]
    Tag {
        /// The tag it carries.
        tag: String,
    },
    /// A key that JSON cannot hold.
    #[error("mapping key `{0}` is not a string")]
    Key(String),
    /// Infinity and NaN have no JSON form.
    #[error("`{0}` has no JSON form")]
    NotANumber(String),
    /// A merge key with a value that cannot be merged.
    #[error("map merge requires map or sequence of maps as the value")]
    Merge,
    /// An alias inside its own anchor.
    #[error("an anchor contains itself")]
    Cycle,
    /// One document was wanted.
    #[error("expected one document, found {0}")]
    DocumentCount(usize),
    /// A bound of [`Limits`].
    #[error("exceeds the limit `{name}` of {limit}")]
    Limit {
        /// The limit's name.
        name: &'static str,
        limit: usize,
    },
}

/// Reads every document of `text` as nodes.
///
/// # Errors
/// The first syntax error, duplicate key (see [`DuplicateKeys`]) or exceeded limit.
pub fn parse_documents(text: &str, options: &Options) -> Result<Vec<Document>, Error> {
    load::documents(text, options)
}

/// Like [`parse_documents`], from bytes as [`text`] reads them.
///
/// # Errors
/// As [`parse_documents`] and [`text`].
pub fn parse_bytes(bytes: &[u8], options: &Options) -> Result<Vec<Document>, Error> {
    parse_documents(&text(bytes)?, options)
}

/// Reads every document of `bytes` as a JSON value with sorted keys.
///
/// # Errors
/// As [`parse_bytes`], and for content that JSON cannot hold.
pub fn values(bytes: &[u8], options: &Options) -> Result<Vec<ValueDocument>, Error> {
    let text = text(bytes)?;
    let documents = if options.dialect == Dialect::Sigs && text.len() <= options.limits.bytes {
        if let Some(documents) = plain::read(&text, options) {
            let document = |(value, line)| ValueDocument { value, line, warnings: Vec::new() };
            return Ok(documents.into_iter().map(document).collect());
        }
        load::complete(&text, options)?
    } else {
        load::documents(&text, options)?
    };
    let convert = |document: Document| {
        let value = document.node.into_value(options.dialect)?;
        Ok(ValueDocument { value, line: document.line, warnings: document.warnings })
    };
    documents.into_iter().map(convert).collect()
}

/// Reads every document of a text as [`values`] does, but as values of another kind: so it need not be copied. `None` for what
/// is not plain, wrong texts among it: [`values`] reads that, or says why not.
#[must_use]
pub fn plain_values<B: Build>(text: &str, options: &Options) -> Option<Vec<B>> {
    let is_fine = options.dialect == Dialect::Sigs && text.len() <= options.limits.bytes;
    let documents = is_fine.then(|| plain::read(text, options)).flatten()?;
    Some(documents.into_iter().map(|(value, _)| value).collect())
}

/// Reads the first document of `bytes` as a JSON value, null if it is empty; what follows is not looked at, as in Go's `Unmarshal`.
///
/// # Errors
/// As [`values`], for the first document.
pub fn first_value(bytes: &[u8], options: &Options) -> Result<ValueDocument, Error> {
    let Some(Document { node, line, warnings }) = load::first(&text(bytes)?, options)? else {
        return Ok(ValueDocument { value: serde_json::Value::Null, line: 1, warnings: Vec::new() });
    };
    Ok(ValueDocument { value: node.into_value(options.dialect)?, line, warnings })
}

/// Reads exactly one document (an empty text is null) as `sigs.k8s.io/yaml` does; duplicate keys are errors.
///
/// # Errors
/// As [`values`], and [`ErrorKind::DocumentCount`] for more than one document.
pub fn value(text: &str) -> Result<serde_json::Value, Error> {
    let mut all = values(text.as_bytes(), &Options::default())?;
    match (all.pop(), all.len()) {
        (None, _) => Ok(serde_json::Value::Null),
        (Some(only), 0) => Ok(only.value),
        (Some(last), more) => Err(Error { line: last.line, column: 1, kind: ErrorKind::DocumentCount(more + 1) }),
    }
}

/// The text of `bytes`: UTF-8, or UTF-16 when they begin with its mark, as Go's parsers read it.
///
/// # Errors
/// [`ErrorKind::Encoding`] with the line of the first bad byte.
pub fn text(bytes: &[u8]) -> Result<Cow<'_, str>, Error> {
    let bad = |lines: usize| {
        let line = u32::try_from(lines.saturating_add(1)).unwrap_or(u32::MAX);
        Error { line, column: 1, kind: ErrorKind::Encoding }
    };
    let (wide, is_little) = match bytes {
        [0xff, 0xfe, rest @ ..] => (rest, true),
        [0xfe, 0xff, rest @ ..] => (rest, false),
        _ => {
            return std::str::from_utf8(bytes).map(Cow::Borrowed).map_err(|error| {
                let good = bytes.get(..error.valid_up_to()).unwrap_or_default();
                bad(good.iter().filter(|byte| **byte == b'\n').count())
            });
        }
    };
    let unit = |pair: [u8; 2]| if is_little { u16::from_le_bytes(pair) } else { u16::from_be_bytes(pair) };
    let mut text = String::with_capacity(wide.len() / 2);
    let units = wide.chunks(2).map(|pair| pair.try_into().map_or(UNPAIRED, unit));
    for character in char::decode_utf16(units) {
        text.push(character.map_err(|_| bad(text.matches('\n').count()))?);
    }
    Ok(Cow::Owned(text))
}

/// Half of a character: what a byte too many stands for.
const UNPAIRED: u16 = 0xd800;

#[cfg(test)]
mod tests;
