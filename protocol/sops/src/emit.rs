//! Writes documents in the format of their file. Values and the order of keys are kept; comments are not.

use crate::{
    file::{Format, SopsFile},
    tree::{Item, Scalar, ValueType},
};

const MERGE_KEY: &str = "<<";

pub(crate) fn file(file: &SopsFile, values: &[Scalar]) -> Vec<u8> {
    let merges = file.is_yaml_input;
    let mut writer = Writer { text: String::new(), values, merges };
    // A document of comments has only the metadata as its content.
    let is_written = |document: &&Item| !merges || !matches!(document, Item::Map(entries) if entries.is_empty());
    for (index, document) in file.documents.iter().filter(is_written).enumerate() {
        match file.format {
            Format::Binary => return values.first().map(|value| value.bytes.clone()).unwrap_or_default(),
            Format::Json => {
                writer.json(document, 0);
                writer.text.push('\n');
            }
            Format::Yaml => {
                writer.text.push_str(if index > 0 { "---\n" } else { "" });
                writer.yaml(document, 0);
            }
            Format::Dotenv => writer.lines(document, "=", dotenv_value),
            Format::Ini => writer.ini(document),
        }
    }
    writer.text.into_bytes()
}

/// Returns the keys of a mapping that have a single value, each with the position of that value.
pub(crate) fn values_of(item: &Item) -> impl Iterator<Item = (&str, usize)> {
    let entries = if let Item::Map(entries) = item { entries.as_slice() } else { &[] };
    entries.iter().filter_map(|(key, item)| if let Item::Leaf(index) = item { Some((&**key, *index)) } else { None })
}

/// Returns a value as it was written in a dotenv file before encryption.
pub(crate) fn dotenv_value(value: &str) -> String {
    value.replace('\n', "\\n")
}

fn ini_value(value: &str) -> String {
    let quote = match value {
        _ if value.contains(['\n', '`']) => "\"\"\"",
        _ if value.contains(['#', ';']) => "`",
        _ if value.trim() != value => "\"",
        _ => "",
    };
    format!("{quote}{value}{quote}")
}

/// Returns a value as JSON. It is also valid YAML.
pub(crate) fn json_value(value: &Scalar) -> String {
    let text = value.text();
    match value.value_type {
        ValueType::Boolean => text.eq_ignore_ascii_case("true").to_string(),
        ValueType::Integer | ValueType::Float if text.parse().is_ok_and(f64::is_finite) => text.into_owned(),
        ValueType::Integer | ValueType::Float | ValueType::Text | ValueType::Time => quoted(&text),
    }
}

/// Quotes a string for JSON and YAML. YAML also forbids or folds some characters that JSON leaves as they are.
fn quoted(text: &str) -> String {
    let mut quoted = String::with_capacity(text.len() + 2);
    for character in serde_json::Value::from(text).to_string().chars() {
        match character {
            '\u{7f}'..='\u{9f}' | '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}' => {
                quoted.push_str(&format!("\\u{:04x}", u32::from(character)));
            }
            _ => quoted.push(character),
        }
    }
    quoted
}

/// Returns a string without quotes if every version of YAML reads it as that string.
fn yaml_string(text: &str) -> String {
    const KEYWORDS: [&str; 9] = ["true", "false", "null", "y", "n", "yes", "no", "on", "off"];
    let is_plain = text.starts_with(|first: char| first.is_ascii_alphabetic())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_./".contains(&byte))
        && !KEYWORDS.iter().any(|keyword| keyword.eq_ignore_ascii_case(text));
    if is_plain { text.to_owned() } else { quoted(text) }
}

fn yaml_value(value: &Scalar) -> String {
    match (value.value_type, &*value.text()) {
        (ValueType::Text, text) => yaml_string(text),
        (ValueType::Float, "+Inf") => ".inf".to_owned(),
        (ValueType::Float, "-Inf") => "-.inf".to_owned(),
        (ValueType::Float, "NaN") => ".nan".to_owned(),
        (ValueType::Time, text) if text.bytes().all(|byte| b"0123456789-+:.TZ".contains(&byte)) => text.to_owned(),
        (ValueType::Integer | ValueType::Float | ValueType::Boolean | ValueType::Time, _) => json_value(value),
    }
}

struct Writer<'v> {
    text: String,
    values: &'v [Scalar],
    /// Whether `<<` is written as a merge key. SOPS encrypts it as an ordinary key.
    merges: bool,
}

/// The children of a list or mapping, each with its key if it has one.
type Children<'i> = Vec<(Option<&'i str>, &'i Item)>;

impl Writer<'_> {
    /// Returns the text of an item that fits on one line, or else its children.
    fn inline<'i>(&self, item: &'i Item, write: fn(&Scalar) -> String) -> Result<String, Children<'i>> {
        match item {
            Item::Null => Ok("null".to_owned()),
            Item::Leaf(index) => Ok(self.values.get(*index).map(write).unwrap_or_default()),
            Item::List(items) if items.is_empty() => Ok("[]".to_owned()),
            Item::Map(entries) if entries.is_empty() => Ok("{}".to_owned()),
            Item::List(items) => Err(items.iter().map(|item| (None, item)).collect()),
            Item::Map(entries) => Err(entries.iter().map(|(key, item)| (Some(key.as_str()), item)).collect()),
        }
    }

    fn json(&mut self, item: &Item, depth: usize) {
        let children = match self.inline(item, json_value) {
            Ok(text) => return self.text.push_str(&text),
            Err(children) => children,
        };
        let (open, close) = if matches!(item, Item::List(_)) { ("[\n", "]") } else { ("{\n", "}") };
        for (index, (key, child)) in children.into_iter().enumerate() {
            self.text.extend([if index == 0 { open } else { ",\n" }, &"\t".repeat(depth + 1)]);
            self.text.extend(key.map(|key| format!("{}: ", quoted(key))));
            self.json(child, depth + 1);
        }
        self.text.extend(["\n", &"\t".repeat(depth), close]);
    }

    fn yaml(&mut self, item: &Item, depth: usize) {
        let is_nested = depth > 0;
        let children = match self.inline(item, yaml_value) {
            Ok(text) => return self.text.extend([if is_nested { " " } else { "" }, &text, "\n"]),
            Err(children) => children,
        };
        self.text.push_str(if is_nested { "\n" } else { "" });
        for (key, child) in children {
            let start = match key {
                None => "-".to_owned(),
                Some(MERGE_KEY) if self.merges && matches!(child, Item::Map(_) | Item::List(_)) => {
                    format!("{MERGE_KEY}:")
                }
                Some(key) => format!("{}:", yaml_string(key)),
            };
            self.text.extend(["    ".repeat(depth), start]);
            self.yaml(child, depth + 1);
        }
    }

    fn lines(&mut self, item: &Item, separator: &str, write: fn(&str) -> String) {
        for (key, index) in values_of(item) {
            let value = self.values.get(index).map(|value| write(&value.text())).unwrap_or_default();
            self.text.extend([key, separator, &value, "\n"]);
        }
    }

    fn ini(&mut self, document: &Item) {
        let Item::Map(sections) = document else { return };
        for (index, (name, section)) in sections.iter().enumerate() {
            // The first section contains the keys that precede every header.
            if index > 0 {
                self.text.extend([if self.text.is_empty() { "[" } else { "\n[" }, name, "]\n"]);
            }
            self.lines(section, " = ", ini_value);
        }
    }
}
