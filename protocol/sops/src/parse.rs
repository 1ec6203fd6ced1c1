//! Parses the formats of SOPS into documents, values and metadata.

use std::{collections::BTreeMap, fmt};

use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;
use windlass_formats::yaml::{self, Dialect, Node, Resolved, Tag};

use crate::{
    error::SopsError,
    file::{CIPHERTEXT_START, Format},
    tree::{Item, Leaf, Scalar, ValueType},
};

/// The maximum nesting of a file.
const DEPTH_MAX: usize = 64;
/// The maximum total length of the paths of all values. Long keys above many values would otherwise multiply the memory.
const PATH_BYTES_MAX: usize = 16 * 1024 * 1024;
const METADATA_KEY: &str = "sops";
const LONG_QUOTE: &str = "\"\"\"";
/// The quotes of keys and values in INI files.
const INI_QUOTES: [&str; 3] = [LONG_QUOTE, "`", "\""];

/// The parts of a file.
#[derive(Default)]
pub(crate) struct ParsedFile {
    pub(crate) documents: Vec<Item>,
    pub(crate) leaves: Vec<Leaf>,
    /// The metadata under the flat names that dotenv files use, such as `age__list_0__map_enc`.
    pub(crate) metadata: BTreeMap<String, String>,
    path_bytes: usize,
    /// Whether keys may be quoted as in INI files. The quotes are not part of a value's path.
    has_ini_keys: bool,
}

/// A document before its values are separated from its structure.
enum Source {
    Null,
    Value(Scalar),
    List(Vec<Self>),
    Map(Vec<(String, Self)>),
}

pub(crate) fn parse(format: Format, text: &str) -> Result<ParsedFile, SopsError> {
    let documents = match format {
        Format::Yaml => yaml_documents(text)?,
        Format::Json | Format::Binary => vec![from_json(text.trim(), 0)?],
        Format::Dotenv => vec![from_dotenv(text)?],
        Format::Ini => vec![from_ini(text)?],
    };
    let mut file = ParsedFile { has_ini_keys: format == Format::Ini, ..ParsedFile::default() };
    for document in documents {
        let Source::Map(mut entries) = document else { return Err(malformed("a document is not a mapping")) };
        let metadata = entries.extract_if(.., |(key, _)| key == METADATA_KEY).last();
        // Every document repeats the metadata, and SOPS reads the first.
        if let Some((_, Source::Map(fields))) = metadata.filter(|_| file.documents.is_empty()) {
            fields.into_iter().try_for_each(|(name, value)| file.add_metadata(name, value))?;
        }
        let item = file.add(Source::Map(entries), "")?;
        file.documents.push(item);
    }
    Ok(file)
}

impl ParsedFile {
    fn charge(&mut self, path: &str) -> Result<(), SopsError> {
        self.path_bytes = self.path_bytes.saturating_add(path.len());
        if self.path_bytes > PATH_BYTES_MAX {
            return Err(SopsError::Limit(format!("{PATH_BYTES_MAX} bytes for the paths of all values")));
        }
        Ok(())
    }

    fn add(&mut self, source: Source, path: &str) -> Result<Item, SopsError> {
        self.charge(path)?;
        Ok(match source {
            Source::Null => Item::Null,
            Source::Value(stored) => {
                self.leaves.push(Leaf { path: path.to_owned(), stored });
                Item::Leaf(self.leaves.len() - 1)
            }
            Source::List(items) => {
                let values = items.into_iter().filter(|item| !is_comment(item));
                Item::List(values.map(|item| self.add(item, path)).collect::<Result<_, _>>()?)
            }
            Source::Map(entries) => {
                let mut items = Vec::with_capacity(entries.len());
                for (key, value) in entries {
                    let is_ini_key = self.has_ini_keys && matches!(value, Source::Value(_));
                    let name = INI_QUOTES.iter().filter(|_| is_ini_key).find_map(|quote| enclosed(&key, quote, quote));
                    let item = self.add(value, &format!("{path}{}:", name.unwrap_or(&key)))?;
                    items.push((key, item));
                }
                Item::Map(items)
            }
        })
    }

    fn add_metadata(&mut self, name: String, source: Source) -> Result<(), SopsError> {
        self.charge(&name)?;
        match source {
            Source::Null => Ok(()),
            Source::Value(value) => {
                self.metadata.insert(name, value.text().into_owned());
                Ok(())
            }
            Source::List(items) => (items.into_iter().enumerate())
                .try_for_each(|(index, item)| self.add_metadata(format!("{name}__list_{index}"), item)),
            Source::Map(entries) => {
                entries.into_iter().try_for_each(|(key, item)| self.add_metadata(format!("{name}__map_{key}"), item))
            }
        }
    }
}

/// Returns whether a list item is an encrypted comment, which is neither a value nor part of the MAC.
fn is_comment(item: &Source) -> bool {
    matches!(item, Source::Value(value)
        if value.bytes.starts_with(CIPHERTEXT_START.as_bytes()) && value.bytes.ends_with(b",type:comment]"))
}

fn malformed(reason: impl fmt::Display) -> SopsError {
    SopsError::Malformed(reason.to_string())
}

fn check_depth(depth: usize) -> Result<(), SopsError> {
    if depth > DEPTH_MAX { Err(SopsError::Limit(format!("{DEPTH_MAX} levels of nesting"))) } else { Ok(()) }
}

fn text_value(text: impl Into<String>) -> Source {
    Source::Value(Scalar::new(ValueType::Text, text))
}

fn boolean(value: bool) -> Source {
    Source::Value(Scalar::new(ValueType::Boolean, if value { "True" } else { "False" }))
}

/// Formats a float as Go's `FormatFloat(value, 'f', -1, 64)` does.
fn float(value: f64) -> Source {
    let text = match value.is_infinite() {
        true if value > 0.0 => "+Inf".to_owned(),
        true => "-Inf".to_owned(),
        false => value.to_string(),
    };
    Source::Value(Scalar::new(ValueType::Float, text))
}

fn yaml_documents(text: &str) -> Result<Vec<Source>, SopsError> {
    let options = yaml::Options { dialect: Dialect::Kyaml, ..yaml::Options::default() };
    let documents = yaml::parse_documents(text, &options).map_err(malformed)?;
    documents.iter().filter(|it| !it.node.is_null()).map(|it| from_yaml(&it.node, 0)).collect()
}

fn from_yaml(node: &Node, depth: usize) -> Result<Source, SopsError> {
    check_depth(depth)?;
    Ok(match node {
        Node::Sequence(items) => {
            Source::List(items.iter().map(|item| from_yaml(item, depth + 1)).collect::<Result<_, _>>()?)
        }
        Node::Mapping(entries) => {
            let entries = entries.iter().map(|(key, value)| Ok((key.text.clone(), from_yaml(value, depth + 1)?)));
            Source::Map(entries.collect::<Result<_, SopsError>>()?)
        }
        Node::Scalar(scalar) if scalar.effective_tag(Dialect::Kyaml) == Tag::Str => text_value(&scalar.text),
        Node::Scalar(scalar) => match yaml::resolve(&scalar.text, Dialect::Kyaml) {
            Resolved::Null => Source::Null,
            Resolved::Bool(value) => boolean(value),
            Resolved::Int(value) => Source::Value(Scalar::new(ValueType::Integer, value.to_string())),
            Resolved::Uint(value) => Source::Value(Scalar::new(ValueType::Integer, value.to_string())),
            Resolved::Float(value) => float(value),
            Resolved::Timestamp => Source::Value(Scalar::new(ValueType::Time, &scalar.text)),
            Resolved::Str => text_value(&scalar.text),
        },
    })
}

/// The members of a JSON object in their written order.
struct Members<'a>(Vec<(String, &'a RawValue)>);

impl<'de> Deserialize<'de> for Members<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self(Vec::new()))
    }
}

impl<'de> Visitor<'de> for Members<'de> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some(entry) = map.next_entry()? {
            self.0.push(entry);
        }
        Ok(self)
    }
}

/// Parses one level at a time, because `serde_json::Value` sorts keys and may round the last digit of a float.
fn from_json(text: &str, depth: usize) -> Result<Source, SopsError> {
    check_depth(depth)?;
    Ok(match text.as_bytes().first() {
        Some(b'{') => {
            let Members(members) = serde_json::from_str(text).map_err(malformed)?;
            let entries = members.into_iter().map(|(key, value)| Ok((key, from_json(value.get(), depth + 1)?)));
            Source::Map(entries.collect::<Result<_, SopsError>>()?)
        }
        Some(b'[') => {
            let items: Vec<&RawValue> = serde_json::from_str(text).map_err(malformed)?;
            Source::List(items.into_iter().map(|item| from_json(item.get(), depth + 1)).collect::<Result<_, _>>()?)
        }
        Some(b'"') => text_value(serde_json::from_str::<String>(text).map_err(malformed)?),
        Some(b'n') => Source::Null,
        Some(b't' | b'f') => boolean(text == "true"),
        _ if text.parse::<i64>().is_ok() => Source::Value(Scalar::new(ValueType::Integer, text)),
        _ => float(text.parse().map_err(malformed)?),
    })
}

fn from_dotenv(text: &str) -> Result<Source, SopsError> {
    let (mut entries, mut metadata) = (Vec::new(), Vec::new());
    // A value may end in a carriage return, but SOPS writes none in its metadata. The line endings were then converted.
    let has_crlf = text.split('\n').any(|line| line.starts_with("sops_") && line.ends_with('\r'));
    let lines = text.split('\n').map(|line| line.strip_suffix('\r').filter(|_| has_crlf).unwrap_or(line));
    for (line, number) in lines.zip(1_u64..).filter(|(line, _)| !line.is_empty() && !line.starts_with('#')) {
        let (key, value) = line.split_once('=').ok_or_else(|| malformed(format!("line {number} is not KEY=VALUE")))?;
        let value = text_value(value.replace("\\n", "\n"));
        match key.strip_prefix("sops_") {
            Some(name) => metadata.push((name.to_owned(), value)),
            None => entries.push((key.to_owned(), value)),
        }
    }
    entries.push((METADATA_KEY.to_owned(), Source::Map(metadata)));
    Ok(Source::Map(entries))
}

fn from_ini(text: &str) -> Result<Source, SopsError> {
    let mut sections: Vec<(String, Vec<(String, Source)>)> = vec![("DEFAULT".to_owned(), Vec::new())];
    let mut lines = text.lines().zip(1_u64..);
    while let Some((whole, number)) = lines.next() {
        let line = whole.trim();
        if line.is_empty() || line.starts_with(['#', ';']) {
            continue;
        }
        if let Some(name) = enclosed(line, "[", "]") {
            sections.push((name.to_owned(), Vec::new()));
            continue;
        }
        let invalid = || malformed(format!("line {number} is not KEY = VALUE"));
        let (key, value) = split_ini_line(whole.trim_start()).ok_or_else(invalid)?;
        let mut value = value.trim_start().to_owned();
        while value.starts_with(LONG_QUOTE) && enclosed(&value, LONG_QUOTE, LONG_QUOTE).is_none() {
            value.extend(["\n", lines.next().ok_or_else(invalid)?.0]);
        }
        let value = value.trim_end();
        let value = INI_QUOTES.iter().find_map(|quote| enclosed(value, quote, quote)).unwrap_or(value);
        if let Some((section, entries)) = sections.last_mut() {
            let value = if section == METADATA_KEY { value.replace("\\n", "\n") } else { value.to_owned() };
            entries.push((key.trim().to_owned(), text_value(value)));
        }
    }
    Ok(Source::Map(sections.into_iter().map(|(name, entries)| (name, Source::Map(entries))).collect()))
}

/// Returns the key, with its quotes, and the rest of the line. A quoted key may contain `=`.
fn split_ini_line(line: &str) -> Option<(&str, &str)> {
    let quoted = INI_QUOTES.iter().find_map(|quote| Some(line.strip_prefix(*quote)?.find(*quote)? + 2 * quote.len()));
    let start = quoted.unwrap_or_default();
    let (key, rest) = line.split_at_checked(start + line.get(start..)?.find('=')?)?;
    Some((key, rest.strip_prefix('=')?))
}

pub(crate) fn enclosed<'t>(text: &'t str, start: &str, end: &str) -> Option<&'t str> {
    text.strip_prefix(start)?.strip_suffix(end)
}
