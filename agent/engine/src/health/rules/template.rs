//! Message templates with field paths in braces, such as `{.status.ready} of {.spec.size} are ready`.

use std::borrow::Cow;

use serde_json::Value;

use super::field_path::{FieldPath, FieldValue};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Template(Vec<Piece>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Piece {
    Text(&'static str),
    Place(FieldPath),
}

impl Template {
    /// Parses a template. Returns `None` if a brace is not closed or does not contain a valid field path.
    pub(super) fn parse(text: &'static str) -> Option<Self> {
        let mut pieces = Vec::new();
        let mut rest = text;
        while let Some((before, behind)) = rest.split_once('{') {
            let (place, behind) = behind.split_once('}')?;
            if !before.is_empty() {
                pieces.push(Piece::Text(before));
            }
            pieces.push(Piece::Place(FieldPath::parse(place)?));
            rest = behind;
        }
        if !rest.is_empty() {
            pieces.push(Piece::Text(rest));
        }
        Some(Self(pieces))
    }

    /// Evaluates the template for a comparison. A template that is a single field path keeps the field's type, so that
    /// numbers compare numerically.
    pub(super) fn amount<'a>(&self, object: &'a Value, element: &'a Value) -> FieldValue<'a> {
        match &*self.0 {
            [Piece::Place(place)] => place.amount(object, element),
            _ => FieldValue::read(Cow::Owned(self.fill(object, &[element]))),
        }
    }

    /// Renders the template. A relative path expands to a comma-separated list with one value for each of `elements`.
    pub(super) fn fill(&self, object: &Value, elements: &[&Value]) -> String {
        let mut filled = String::new();
        for piece in &self.0 {
            match piece {
                Piece::Text(text) => filled.push_str(text),
                Piece::Place(place) if place.is_relative() => {
                    let all = elements.iter().map(|element| place.amount(object, element).to_string());
                    let all: Vec<String> = all.filter(|text| !text.is_empty()).collect();
                    filled.push_str(&all.join(", "));
                }
                Piece::Place(place) => filled.push_str(&place.amount(object, object).to_string()),
            }
        }
        filled
    }
}
