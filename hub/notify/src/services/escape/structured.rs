//! Escapes the values in JSON and YAML for the markup of the field that contains them.
//!
//! A field's name is known only after parsing. The document is therefore parsed with a numbered placeholder for each
//! segment of a string, and the segments are joined afterwards.

use std::borrow::Cow;

use serde_json::{Map, Value};
use windlass_formats::yaml;

use super::{INDENTERS, JSON_ENCODERS, Piece, REPLACERS, Rendered, decode_json, is_object_list, parse_json};
use crate::services::markup::{FieldPlace, Markup, Role, Segment};

/// The private-use character on both sides of a placeholder's number.
const PLACEHOLDER: char = '\u{f8f0}';

/// The segments that the placeholders of a document stand for.
#[derive(Default)]
struct Placeholders(Vec<Segment<'static>>);

impl Placeholders {
    /// Returns the placeholders for `text`, which is a decoded part of `piece`.
    fn add(&mut self, text: &str, piece: Piece<'_>) -> String {
        piece.decoded_segments(text).iter().map(|segment| self.add_segment(&segment.text, segment.role)).collect()
    }

    fn add_segment(&mut self, text: &str, role: Role) -> String {
        self.0.push(Segment { text: Cow::Owned(text.to_owned()), role });
        format!("{PLACEHOLDER}{}{PLACEHOLDER}", self.0.len() - 1)
    }

    /// Replaces the strings in a printed JSON value, and leaves its keys.
    fn add_strings(&mut self, value: &mut Value, piece: Piece<'_>) {
        match value {
            Value::String(text) => *text = self.add(text, piece),
            Value::Array(items) => items.iter_mut().for_each(|item| self.add_strings(item, piece)),
            Value::Object(entries) => entries.values_mut().for_each(|item| self.add_strings(item, piece)),
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }

    fn fill_string(&self, text: &str, markup: Markup) -> String {
        let mut segments = Vec::new();
        for (index, piece) in text.split(PLACEHOLDER).enumerate() {
            let known = piece.parse::<usize>().ok().filter(|_| index % 2 == 1).and_then(|number| self.0.get(number));
            segments.push(known.cloned().unwrap_or(Segment { text: Cow::Borrowed(piece), role: Role::Markup }));
        }
        markup.join(&segments)
    }

    /// Returns `value`, which is at `place` in the JSON of a service, with its placeholders replaced.
    fn fill(&self, value: &Value, service: Markup, place: FieldPlace<'_>) -> Value {
        match value {
            Value::String(text) => self.fill_string(text, service.of_field(place)).into(),
            Value::Array(items) => items.iter().map(|item| self.fill(item, service, place)).collect(),
            Value::Object(entries) => {
                let entries = entries.iter().map(|(key, item)| (self.fill_string(key, Markup::Plain), item));
                let entries: Vec<(String, &Value)> = entries.collect();
                let object_type = entries.iter().find(|(key, _)| key == "type").and_then(|(_, item)| item.as_str());
                let object_type = self.fill_string(object_type.unwrap_or_default(), Markup::Plain);
                let mut filled = Map::new();
                for (key, item) in entries {
                    // The services accept several spellings of a field's name.
                    let name = key.to_ascii_lowercase();
                    let place = FieldPlace { parent: place.name, object_type: &object_type, name: &name };
                    filled.insert(key, self.fill(item, service, place));
                }
                filled.into()
            }
            Value::Null | Value::Bool(_) | Value::Number(_) => value.clone(),
        }
    }

    fn fill_field(&self, value: &Value, service: Markup, field: &str) -> Value {
        self.fill(value, service, FieldPlace { parent: "", object_type: "", name: field })
    }
}

/// Returns the valid JSON of the template's `field`, with the values in its strings escaped for `service`.
pub(super) fn escape_in_json(json: Rendered, service: Markup, field: &str) -> Option<String> {
    if service == Markup::Plain {
        return Some(json.text);
    }
    let (mut masked, mut placeholders) = (String::new(), Placeholders::default());
    // `pending` is the end of the current string, which is not decoded yet.
    let (mut pending, mut in_string, mut after_backslash) = (String::new(), false, false);
    for piece in json.pieces() {
        // An escape sequence that two pieces share belongs to the value.
        let is_shared = !pending.is_empty();
        let mut flush = |pending: &mut String, masked: &mut String| {
            if let Some(text) = decode_json(pending) {
                let added = if is_shared {
                    placeholders.add_segment(&text, Role::Value)
                } else {
                    placeholders.add(&text, piece)
                };
                masked.push_str(&added);
                pending.clear();
            }
        };
        for character in piece.text().chars() {
            if character == '"' && !after_backslash {
                if in_string {
                    flush(&mut pending, &mut masked);
                }
                in_string = !in_string;
                masked.push(character);
            } else if in_string {
                pending.push(character);
            } else {
                masked.push(character);
            }
            after_backslash = character == '\\' && !after_backslash;
        }
        if !pending.is_empty() {
            flush(&mut pending, &mut masked);
        }
    }
    let escaped = placeholders.fill_field(&parse_json(&masked)?, service, field);
    Some(if parse_json(&json.text).as_ref() == Some(&escaped) { json.text } else { escaped.to_string() })
}

/// Converts the YAML of the template's `field` to JSON. Placeholders keep the values intact in every style of quoting.
pub(super) fn yaml_to_json(rendered: &Rendered, service: Markup, field: &str) -> Option<String> {
    let (mut masked, mut placeholders) = (String::new(), Placeholders::default());
    for piece in rendered.pieces() {
        let (text, role) = (piece.text(), piece.role());
        let is_plain = text.chars().all(|character| character.is_alphanumeric() || "-_./ ".contains(character));
        let may_be_json =
            (piece.uses(JSON_ENCODERS) && !piece.uses(&["js"])) || piece.uses(&["printf"]) || role == Role::Markup;
        if is_plain || matches!(piece, Piece::Literal(_)) {
            masked.push_str(text);
        } else if let Some(mut json) = parse_json(text).filter(|_| may_be_json) {
            placeholders.add_strings(&mut json, piece);
            masked.push_str(&json.to_string());
        } else if piece.uses(INDENTERS) && masked.trim_end().trim_end_matches(['-', '+']).ends_with(['|', '>']) {
            for line in text.split_inclusive('\n') {
                let (content, indented) = (line.trim(), line.trim_start());
                masked.push_str(line.strip_suffix(indented).unwrap_or_default());
                masked.extend((!content.is_empty()).then(|| placeholders.add(content, piece)));
                masked.push_str(indented.strip_prefix(content).unwrap_or_default());
            }
        } else {
            // The template has escaped the value for a string in double quotes.
            let is_escaped = (piece.uses(REPLACERS) || piece.uses(&["js"])) && text.contains("\\\"");
            let decoded = decode_json(text).filter(|_| is_escaped);
            masked.push_str(&placeholders.add(decoded.as_deref().unwrap_or(text), piece));
        }
    }
    let parse = |text: &str| yaml::value(text).ok().filter(is_object_list);
    // Without placeholders, a template can print parts of the YAML itself.
    let list = parse(&masked).map(|list| placeholders.fill_field(&list, service, field));
    Some(list.or_else(|| parse(&rendered.text))?.to_string())
}
