//! Recognizes the escaping and the markup that one action of a template has added to its value.

use std::{borrow::Cow, ops::Range, sync::Arc};

use windlass_template::go::WatchedCall;

use super::{CONCATENATORS, JSON_ENCODERS, Piece, REPLACERS, decode_json, escape_json, escape_json_once};
use crate::services::markup::{Role, Segment};

/// The results of a regular expression that puts a backslash before Markdown's special characters.
const MARKDOWN_ESCAPES: [&str; 6] = ["\\_", "\\*", "\\[", "\\]", "\\`", "\\~"];

/// How much JSON syntax an action produces on purpose.
#[derive(Clone, Copy, PartialEq, Eq)]
enum AuthorEscaping {
    /// At most its replacements are escape sequences, as in `{{replace "\n" "\\n" .x}}`.
    Replacements,
    /// It escapes its whole value, as `{{js .x}}` does.
    Value,
    /// It prints quotation marks of its own, as `"{{join "\",\"" .x}}"` does.
    Structure,
}

/// The literal arguments of a call of one of the [`REPLACERS`].
struct Replacement<'a> {
    old: Option<&'a str>,
    new: &'a str,
    /// Whether `new` refers to the groups of a regular expression, which are parts of the value.
    has_groups: bool,
}

impl<'a> Replacement<'a> {
    fn of(call: &'a WatchedCall) -> Option<Self> {
        let (old, new) = match call.function {
            "replace" => (0, 1),
            "ReplaceAll" => (1, 2),
            function if REPLACERS.contains(&function) => (0, 2),
            _ => return None,
        };
        let argument = |index: usize| call.literals.get(index).and_then(Option::as_deref);
        let new = argument(new)?;
        let has_groups = matches!(call.function, "regexReplaceAll" | "mustRegexReplaceAll") && new.contains('$');
        Some(Self { old: argument(old), new, has_groups })
    }

    /// Returns the strings that the call inserts.
    fn insertions(&self) -> Vec<&'a str> {
        let is_group = |name: &str| name.trim_matches(['{', '}']).bytes().all(|byte| byte.is_ascii_digit());
        if !self.has_groups {
            vec![self.new]
        } else if self.new.strip_prefix("\\$").is_some_and(is_group) {
            MARKDOWN_ESCAPES.to_vec()
        } else {
            Vec::new()
        }
    }
}

impl<'a> Piece<'a> {
    fn calls(self) -> impl Iterator<Item = &'a WatchedCall> {
        let calls: &[Arc<WatchedCall>] = match self {
            Self::Literal(_) => &[],
            Self::Printed(_, action) => action.calls.as_slice(),
        };
        calls.iter().map(Arc::as_ref)
    }

    fn replacements(self) -> impl Iterator<Item = Replacement<'a>> {
        self.calls().filter_map(Replacement::of)
    }

    /// Splits the piece into its value and the markup that it has inserted with literal replacements.
    pub(super) fn segments(self) -> Vec<Segment<'a>> {
        let markup: Vec<&str> = self.replacements().flat_map(|replacement| replacement.insertions()).collect();
        split(self.text(), self.role(), &markup)
    }

    /// Like [`Self::segments`], for `text` that was decoded from a JSON or YAML string in this piece.
    pub(super) fn decoded_segments(self, text: &str) -> Vec<Segment<'_>> {
        // A replacement that only escapes a character for JSON does not make that character markup.
        let decoded = self.replacements().filter(|replacement| !replacement.has_groups).filter_map(|replacement| {
            decode_json(replacement.new).filter(|new| replacement.old.is_some_and(|old| !old.contains(new.as_str())))
        });
        let decoded: Vec<String> = decoded.collect();
        let mut markup: Vec<&str> = self.replacements().flat_map(|replacement| replacement.insertions()).collect();
        markup.extend(decoded.iter().map(String::as_str));
        split(text, self.role(), &markup)
    }

    /// Returns the piece as the content of a JSON string. With `keeps_structure`, its own quotation marks stay.
    pub(super) fn to_json_content(self, keeps_structure: bool) -> String {
        match self.author_escaping() {
            AuthorEscaping::Structure if keeps_structure => self.text().to_owned(),
            AuthorEscaping::Structure | AuthorEscaping::Value => escape_json_once(self.text()),
            AuthorEscaping::Replacements => {
                let inserted = self.replacements().map(|replacement| replacement.new);
                let escapes: Vec<&str> = inserted.filter(|new| decode_json(new).is_some()).collect();
                let escape = |Segment { text, role }: Segment<'_>| {
                    if role == Role::Markup { text.into_owned() } else { escape_json(&text) }
                };
                split(self.text(), Role::Value, &escapes).into_iter().map(escape).collect()
            }
        }
    }

    fn author_escaping(self) -> AuthorEscaping {
        let concatenates = |part: &str| {
            let calls = self.calls().filter(|call| CONCATENATORS.contains(&call.function));
            calls.flat_map(|call| call.literals.iter().flatten()).any(|literal| literal.contains(part))
        };
        if concatenates("\"") {
            AuthorEscaping::Structure
        } else if matches!(self, Self::Printed(_, action) if action.is_literal)
            || self.uses(JSON_ENCODERS)
            || concatenates("\\")
            || concatenates("%q")
            || self.replacements().any(|replacement| replacement.has_groups && replacement.new.contains('\\'))
        {
            AuthorEscaping::Value
        } else {
            AuthorEscaping::Replacements
        }
    }
}

/// Splits `text` at each occurrence of a string of `markup`. The other segments have `role`.
fn split<'a>(text: &'a str, role: Role, markup: &[&str]) -> Vec<Segment<'a>> {
    // Words and spaces are no markup, and splitting at them would hide the context of the neighboring characters.
    let is_markup = |part: &&str| part.contains(|character: char| !character.is_alphanumeric() && character != ' ');
    let markup: Vec<&str> = markup.iter().copied().filter(is_markup).collect();
    let segment =
        |range: Range<usize>, role| Segment { text: Cow::Borrowed(text.get(range).unwrap_or_default()), role };
    let (mut segments, mut end) = (Vec::new(), 0);
    for (index, _) in text.char_indices() {
        let rest = text.get(index..).unwrap_or_default();
        if index >= end
            && let Some(length) = markup.iter().filter(|part| rest.starts_with(**part)).map(|part| part.len()).max()
        {
            segments.extend([segment(end..index, role), segment(index..index + length, Role::Markup)]);
            end = index + length;
        }
    }
    segments.push(segment(end..text.len(), role));
    segments
}
