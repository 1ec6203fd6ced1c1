//! Keeps the values that a template prints from changing the structure of its JSON or YAML, or from becoming markup.
//!
//! Many Argo CD templates escape values themselves, with `js`, `toJson` or `replace`. Their output must stay as it is,
//! so each function here first determines whether a value still needs escaping.

mod manual;
mod structured;

use serde::de::IgnoredAny;
use serde_json::Value;
use windlass_model::repository_url::mask_passwords;
use windlass_template::{
    go::{self, PrintedAction, Session, Templates},
    notification::RAW,
};

use super::markup::{Markup, Role, Segment};

/// A group of functions that changes how a value is escaped.
type FunctionNames = &'static [&'static str];

const QUERY_ENCODERS: FunctionNames = &["urlquery", "QueryEscape"];
const JSON_ENCODERS: FunctionNames =
    &["toJson", "toRawJson", "toPrettyJson", "mustToJson", "mustToRawJson", "mustToPrettyJson", "quote", "js"];
const CONCATENATORS: FunctionNames = &["join", "print", "printf", "println", "cat"];
const REPLACERS: FunctionNames = &[
    "replace",
    "ReplaceAll",
    "regexReplaceAll",
    "mustRegexReplaceAll",
    "regexReplaceAllLiteral",
    "mustRegexReplaceAllLiteral",
];
const INDENTERS: FunctionNames = &["indent", "nindent"];
const WATCHED: &[FunctionNames] = &[&[RAW], QUERY_ENCODERS, JSON_ENCODERS, CONCATENATORS, REPLACERS, INDENTERS];

/// The output of a Go template.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rendered {
    pub text: String,
    /// The parts of `text` that actions printed, in order. The rest is the template's literal text.
    pub actions: Vec<PrintedAction>,
}

/// The syntax of a template's output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Format {
    Text,
    /// Text in the markup of its service.
    Markup,
    JsonList,
    JsonObject,
    /// A YAML list of objects, which is converted to JSON.
    YamlList,
    /// A form if the service declares one, JSON if it can be parsed as JSON, and otherwise text.
    RequestBody,
    UrlPath,
}

/// A piece of a template's output.
#[derive(Clone, Copy)]
enum Piece<'a> {
    Literal(&'a str),
    Printed(&'a str, &'a PrintedAction),
}

impl<'a> Piece<'a> {
    const fn text(self) -> &'a str {
        let (Self::Literal(text) | Self::Printed(text, _)) = self;
        text
    }

    fn uses(self, functions: FunctionNames) -> bool {
        matches!(self, Self::Printed(_, action) if action.functions.iter().any(|name| functions.contains(name)))
    }

    fn role(self) -> Role {
        match self {
            Self::Literal(_) => Role::Markup,
            Self::Printed(_, action) if action.is_literal || self.uses(&[RAW]) => Role::Markup,
            Self::Printed(..) if self.uses(QUERY_ENCODERS) => Role::QueryEncodedValue,
            Self::Printed(..) => Role::Value,
        }
    }
}

impl Rendered {
    /// Executes the template `name`.
    pub(crate) fn of(templates: &Templates, name: &str, data: &go::Value, session: &Session) -> Result<Self, String> {
        let executed = templates.execute_with_actions(name, data, session, WATCHED);
        executed.map(|(text, actions)| Self { text, actions }).map_err(|error| error.to_string())
    }

    fn pieces(&self) -> Vec<Piece<'_>> {
        let (mut pieces, mut end) = (Vec::new(), 0);
        for action in &self.actions {
            let range = &action.range;
            if let (Some(literal), Some(printed)) = (self.text.get(end..range.start), self.text.get(range.clone())) {
                pieces.extend([Piece::Literal(literal), Piece::Printed(printed, action)]);
                end = range.end;
            }
        }
        pieces.extend(self.text.get(end..).map(Piece::Literal));
        pieces
    }

    /// Returns the output with each piece replaced by the result of `change`.
    fn map(&self, mut change: impl FnMut(Piece<'_>) -> String) -> Self {
        let (mut text, mut actions) = (String::new(), Vec::new());
        for piece in self.pieces() {
            let start = text.len();
            text.push_str(&change(piece));
            if let Piece::Printed(_, action) = piece {
                actions.push(PrintedAction { range: start..text.len(), ..action.clone() });
            }
        }
        Self { text, actions }
    }

    /// Masks the passwords in the URLs that actions printed, such as an Application's `repoURL`.
    pub(super) fn without_passwords(&self) -> Self {
        self.map(|piece| match piece {
            Piece::Literal(text) => text.to_owned(),
            Piece::Printed(text, _) => String::from(mask_passwords(text)),
        })
    }

    /// Returns the output with its values escaped for `markup`.
    pub(super) fn to_markup(&self, markup: Markup) -> String {
        markup.join(&self.pieces().into_iter().flat_map(Piece::segments).collect::<Vec<Segment<'_>>>())
    }

    /// Returns whether the template's own text starts like a form. Some webhooks declare a form and send JSON.
    fn is_form(&self) -> bool {
        let literals = self.pieces().into_iter().filter(|piece| matches!(piece, Piece::Literal(_)));
        let own: String = literals.map(Piece::text).collect();
        let first_name = own.trim_start().split_once('=').map(|(name, _)| name);
        first_name.is_some_and(|name| !name.contains([' ', '"']))
    }

    /// Returns the output in `format`, or `None` if it is invalid even after escaping. `field` is the template's name in
    /// the part for a service, and `service` is the markup of that service.
    pub(super) fn escape(self, format: Format, service: Markup, field: &str) -> Option<String> {
        let is_valid: fn(&str) -> bool = match format {
            Format::Text => return Some(self.text),
            Format::Markup => return Some(self.to_markup(service)),
            Format::UrlPath => return Some(self.to_markup(Markup::Url)),
            Format::RequestBody if service == Markup::Form && self.is_form() => return Some(self.to_markup(service)),
            Format::RequestBody => return Some(self.to_json(is_json_stream).unwrap_or(self).text),
            _ if self.text.trim().is_empty() => return Some(String::new()),
            Format::YamlList => return structured::yaml_to_json(&self, service, field),
            Format::JsonList => |text| parse_json(text).is_some_and(|list| is_object_list(&list)),
            Format::JsonObject => |text| parse_json(text).is_some_and(|value| value.is_object()),
        };
        structured::escape_in_json(self.to_json(is_valid)?, service, field)
    }

    fn to_json(&self, is_valid: fn(&str) -> bool) -> Option<Self> {
        let escaped = [true, false].into_iter().map(|keeps_structure| self.escape_json_strings(keeps_structure));
        escaped.chain([self.clone()]).find(|json| is_valid(&json.text))
    }

    /// Escapes each value that is printed inside a JSON string.
    fn escape_json_strings(&self, keeps_structure: bool) -> Self {
        let (mut in_string, mut after_backslash) = (false, false);
        self.map(|piece| {
            let text = match piece {
                Piece::Printed(..) if in_string => piece.to_json_content(keeps_structure),
                Piece::Printed(text, _) | Piece::Literal(text) => text.to_owned(),
            };
            for byte in text.bytes() {
                in_string ^= byte == b'"' && !after_backslash;
                after_backslash = byte == b'\\' && !after_backslash;
            }
            text
        })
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

/// Decodes the content of a JSON string.
fn decode_json(text: &str) -> Option<String> {
    serde_json::from_str(&format!("\"{text}\"")).ok()
}

fn escape_json(text: &str) -> String {
    let quoted = Value::from(text).to_string();
    quoted.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or_default().to_owned()
}

/// Escapes `text` unless it is escaped already. Go's `js` also escapes apostrophes, which JSON does not allow.
fn escape_json_once(text: &str) -> String {
    let candidates = [text.to_owned(), text.replace("\\'", "'")];
    candidates.into_iter().find(|text| decode_json(text).is_some()).unwrap_or_else(|| escape_json(text))
}
