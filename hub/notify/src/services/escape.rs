//! Keeps the values that a template prints from changing the structure of its JSON, YAML, HTML or URL.
//!
//! Many Argo CD templates escape values themselves, with `js`, `toJson` or `replace`. Their output must stay as it is,
//! so each function here first determines whether a value still needs escaping.

use std::{borrow::Cow, ops::Range};

use serde::de::IgnoredAny;
use serde_json::Value;
use windlass_formats::{percent, yaml};
use windlass_model::repository_url::mask_passwords;

/// The output of a Go template.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rendered {
    pub text: String,
    /// The byte ranges of `text` that actions printed, in order. The rest is the template's literal text.
    pub actions: Vec<Range<usize>>,
}

/// The syntax of a template's output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Format {
    Text,
    JsonList,
    JsonObject,
    /// A YAML list of objects, which is converted to JSON.
    YamlList,
    /// JSON if it can be parsed as JSON, and otherwise text.
    RequestBody,
    /// HTML if the service has `html: true`, and otherwise text.
    MailBody,
    UrlPath,
}

/// A piece of a template's output.
#[derive(Clone, Copy)]
enum Piece<'a> {
    Literal(&'a str),
    Printed(&'a str),
}

impl Rendered {
    fn pieces(&self) -> Vec<Piece<'_>> {
        let (mut pieces, mut end) = (Vec::new(), 0);
        for range in &self.actions {
            if let (Some(literal), Some(printed)) = (self.text.get(end..range.start), self.text.get(range.clone())) {
                pieces.extend([Piece::Literal(literal), Piece::Printed(printed)]);
                end = range.end;
            }
        }
        pieces.extend(self.text.get(end..).map(Piece::Literal));
        pieces
    }

    /// Masks the passwords in the URLs that actions printed, such as an Application's `repoURL`.
    pub(super) fn without_passwords(&self) -> Self {
        let (mut text, mut actions) = (String::new(), Vec::new());
        for piece in self.pieces() {
            match piece {
                Piece::Literal(literal) => text.push_str(literal),
                Piece::Printed(printed) => {
                    let start = text.len();
                    text.push_str(&mask_passwords(printed));
                    actions.push(start..text.len());
                }
            }
        }
        Self { text, actions }
    }

    /// Returns the output in `format`, or `None` if it is invalid even after escaping. `source` is the template.
    pub(super) fn escape(self, source: &str, format: Format, is_html: bool) -> Option<String> {
        match format {
            Format::Text => Some(self.text),
            Format::MailBody if is_html => Some(self.to_html()),
            Format::MailBody => Some(self.text),
            Format::UrlPath => Some(self.to_url_path()),
            Format::RequestBody => Some(self.to_json(source, is_json_stream).unwrap_or(self.text)),
            _ if self.text.trim().is_empty() => Some(String::new()),
            Format::JsonList => self.to_json(source, |text| parse_json(text).is_some_and(|list| is_object_list(&list))),
            Format::JsonObject => self.to_json(source, |text| parse_json(text).is_some_and(|value| value.is_object())),
            Format::YamlList => self.yaml_to_json(),
        }
    }

    fn to_json(&self, source: &str, is_valid: impl Fn(&str) -> bool) -> Option<String> {
        let raw = self.text.clone();
        let candidates = match AuthorEscaping::of(source) {
            AuthorEscaping::None => [self.escape_json_strings(escape_json), raw],
            AuthorEscaping::Values => [self.escape_json_strings(escape_json_once), raw],
            AuthorEscaping::Structure => [raw, self.escape_json_strings(escape_json_once)],
        };
        candidates.into_iter().find(|text| is_valid(text))
    }

    /// Applies `escape` to each value that is printed inside a JSON string.
    fn escape_json_strings(&self, escape: fn(&str) -> String) -> String {
        let (mut json, mut in_string, mut after_backslash) = (String::new(), false, false);
        for piece in self.pieces() {
            let text = match piece {
                Piece::Printed(text) if in_string => Cow::Owned(escape(text)),
                Piece::Printed(text) | Piece::Literal(text) => Cow::Borrowed(text),
            };
            for byte in text.bytes() {
                in_string ^= byte == b'"' && !after_backslash;
                after_backslash = byte == b'\\' && !after_backslash;
            }
            json.push_str(&text);
        }
        json
    }

    /// Parses the YAML with placeholders instead of the printed values, so that it works with every style of quoting.
    fn yaml_to_json(&self) -> Option<String> {
        let (mut masked, mut values) = (String::new(), Vec::new());
        for piece in self.pieces() {
            match piece {
                Piece::Printed(text) if needs_yaml_placeholder(text) => {
                    masked.push_str(&format!("{PLACEHOLDER}{}{PLACEHOLDER}", values.len()));
                    values.push(text);
                }
                Piece::Printed(text) | Piece::Literal(text) => masked.push_str(text),
            }
        }
        let parse = |text: &str| yaml::value(text).ok().filter(is_object_list);
        let list = parse(&masked).map(|list| fill_placeholders(list, &values)).or_else(|| parse(&self.text))?;
        Some(list.to_string())
    }

    fn to_html(&self) -> String {
        let mut html = String::new();
        for piece in self.pieces() {
            match piece {
                Piece::Literal(text) => html.push_str(text),
                Piece::Printed(text) => push_html(&mut html, text),
            }
        }
        html
    }

    /// Encodes the printed characters that would end the URL or a query parameter. Slashes and `%` are kept, because
    /// templates print repository names and encoded values.
    fn to_url_path(&self) -> String {
        let (mut path, mut in_query) = (String::new(), false);
        for piece in self.pieces() {
            match piece {
                Piece::Literal(text) => {
                    in_query |= text.contains('?');
                    path.push_str(text);
                }
                Piece::Printed(text) => {
                    for character in text.chars() {
                        let is_delimiter = matches!(character, '#' | '\\' | ' ') || (in_query && character == '&');
                        if is_delimiter || character.is_control() {
                            path.push_str(&percent::encode(&character.to_string()));
                        } else {
                            path.push(character);
                        }
                    }
                }
            }
        }
        path
    }
}

/// How much JSON syntax the actions of a template produce on purpose.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum AuthorEscaping {
    None,
    /// An action escapes its value, as `{{js .x}}` does.
    Values,
    /// An action prints quotation marks of its own, as `"{{join "\",\"" .x}}"` does.
    Structure,
}

impl AuthorEscaping {
    fn of(source: &str) -> Self {
        const ESCAPERS: [&str; 9] = [
            "js",
            "toJson",
            "toRawJson",
            "toPrettyJson",
            "mustToJson",
            "mustToRawJson",
            "mustToPrettyJson",
            "quote",
            "printf",
        ];
        let actions = source.split("{{").skip(1).filter_map(|rest| Some(rest.split_once("}}")?.0));
        let levels = actions.map(|action| {
            let words = || action.split(|character: char| !character.is_alphanumeric() && character != '.');
            let has_quote = action.contains("\\\"") || action.contains('`');
            if has_quote && words().any(|word| matches!(word, "join" | "print" | "printf")) {
                Self::Structure
            } else if has_quote || action.contains('\\') || words().any(|word| ESCAPERS.contains(&word)) {
                Self::Values
            } else {
                Self::None
            }
        });
        levels.max().unwrap_or(Self::None)
    }
}

fn parse_json(text: &str) -> Option<Value> {
    serde_json::from_str(text).ok()
}

fn is_object_list(value: &Value) -> bool {
    value.as_array().is_some_and(|items| items.iter().all(Value::is_object))
}

/// Returns whether `text` is one or more JSON values, the first of which is an object or a list.
fn is_json_stream(text: &str) -> bool {
    text.trim_start().starts_with(['{', '['])
        && serde_json::Deserializer::from_str(text).into_iter::<IgnoredAny>().all(|value| value.is_ok())
}

fn is_json_string_content(text: &str) -> bool {
    serde_json::from_str::<String>(&format!("\"{text}\"")).is_ok()
}

fn escape_json(text: &str) -> String {
    let quoted = Value::from(text).to_string();
    quoted.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or_default().to_owned()
}

/// Escapes `text` unless it is escaped already. Go's `js` also escapes apostrophes, which JSON does not allow.
fn escape_json_once(text: &str) -> String {
    let candidates = [text.to_owned(), text.replace("\\'", "'")];
    candidates.into_iter().find(|text| is_json_string_content(text)).unwrap_or_else(|| escape_json(text))
}

/// The private-use character on both sides of a placeholder's number.
const PLACEHOLDER: char = '\u{f8f0}';

fn needs_yaml_placeholder(text: &str) -> bool {
    let is_plain = text.chars().all(|character| character.is_alphanumeric() || "-_./ ".contains(character));
    let is_escaped = parse_json(text).is_some() || (text.contains("\\\"") && is_json_string_content(text));
    !is_plain && !is_escaped
}

fn fill_placeholders(value: Value, values: &[&str]) -> Value {
    let fill = |text: &str| -> String {
        let printed = |number: &str| values.get(number.parse::<usize>().ok()?).copied();
        let pieces = text.split(PLACEHOLDER).enumerate();
        pieces.map(|(index, piece)| if index % 2 == 0 { piece } else { printed(piece).unwrap_or(piece) }).collect()
    };
    match value {
        Value::String(text) => Value::String(fill(&text)),
        Value::Array(items) => items.into_iter().map(|item| fill_placeholders(item, values)).collect(),
        Value::Object(entries) => Value::Object(
            entries.into_iter().map(|(key, item)| (fill(&key), fill_placeholders(item, values))).collect(),
        ),
        other => other,
    }
}

/// Appends `text` as HTML text. The character references that Go's `html` function produces are kept.
fn push_html(html: &mut String, text: &str) {
    const REFERENCES: [&str; 5] = ["&amp;", "&lt;", "&gt;", "&#34;", "&#39;"];
    let is_reference =
        |index: usize| text.get(index..).is_some_and(|rest| REFERENCES.iter().any(|known| rest.starts_with(known)));
    for (index, character) in text.char_indices() {
        match character {
            '<' => html.push_str("&lt;"),
            '>' => html.push_str("&gt;"),
            '"' => html.push_str("&#34;"),
            '\'' => html.push_str("&#39;"),
            '&' if !is_reference(index) => html.push_str("&amp;"),
            _ => html.push(character),
        }
    }
}
