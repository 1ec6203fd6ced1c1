//! Sprig's case conversion functions, such as `upper`, `title` and `snakecase`.
//!
//! Go maps each character to exactly one character, so `ß` has no uppercase form.

use super::{Entry, ok};
use crate::go::{Type::Text as T, is_letter, is_punctuation};

pub(super) const TABLE: &[Entry] = &[
    ("upper", &[T], None, |_, a| ok(uppered(&a.text(0)))),
    ("lower", &[T], None, |_, a| ok(lowered(&a.text(0)))),
    ("title", &[T], None, |_, a| ok(title(&a.text(0)))),
    ("untitle", &[T], None, |_, a| ok(untitle(&a.text(0)))),
    ("swapcase", &[T], None, |_, a| ok(swap(&a.text(0)))),
    ("initials", &[T], None, |_, a| ok(initials(a.bytes(0)))),
    ("nospace", &[T], None, |_, a| ok(without_blanks(a.bytes(0)))),
    ("camelcase", &[T], None, |_, a| ok(pascal(&a.text(0)))),
    ("snakecase", &[T], None, |_, a| ok(separated(&a.text(0), '_'))),
    ("kebabcase", &[T], None, |_, a| ok(separated(&a.text(0), '-'))),
];

fn upper(next: char) -> char {
    let mut upper = next.to_uppercase();
    upper.next().filter(|_| upper.next().is_none()).unwrap_or(next)
}

/// Converts a character to title case, which differs from uppercase for digraphs such as `ǆ`.
fn titled(next: char) -> char {
    match upper(next) {
        'Ǆ' => 'ǅ',
        'Ǉ' => 'ǈ',
        'Ǌ' => 'ǋ',
        'Ǳ' => 'ǲ',
        upper => upper,
    }
}

fn lower(next: char) -> char {
    next.to_lowercase().next().unwrap_or(next)
}

/// Returns `text` in upper case, like Go's `strings.ToUpper`.
#[must_use]
pub fn uppered(text: &str) -> String {
    text.chars().map(upper).collect()
}

/// Returns `text` in lower case, like Go's `strings.ToLower`.
#[must_use]
pub fn lowered(text: &str) -> String {
    text.chars().map(lower).collect()
}

/// Implements `title`, which capitalizes each word. Digits and underscores do not separate words.
fn title(text: &str) -> String {
    let mut inside = false;
    let change = |next| {
        let changed = if inside { next } else { titled(next) };
        inside = if next.is_ascii() { next.is_ascii_alphanumeric() || next == '_' } else { !next.is_whitespace() };
        changed
    };
    text.chars().map(change).collect()
}

fn untitle(text: &str) -> String {
    let mut inside = false;
    let change = |next: char| {
        let changed = if inside { next } else { lower(next) };
        inside = !next.is_whitespace();
        changed
    };
    text.chars().map(change).collect()
}

fn swap(text: &str) -> String {
    text.chars().map(|next| if next.is_uppercase() { lower(next) } else { upper(next) }).collect()
}

/// Implements `initials`. Like Go's library, it treats each byte as a character.
fn initials(bytes: &[u8]) -> String {
    let mut inside = false;
    let first = |next: &char| {
        let first = !inside && !next.is_whitespace();
        inside = !next.is_whitespace();
        first
    };
    bytes.iter().copied().map(char::from).filter(first).collect()
}

/// Implements `nospace`. Like Go's library, it treats each byte as a character if the string contains whitespace.
fn without_blanks(bytes: &[u8]) -> Vec<u8> {
    let is_blank = |byte: &u8| char::from(*byte).is_whitespace();
    if !bytes.iter().any(is_blank) {
        return bytes.to_vec();
    }
    bytes.iter().filter(|byte| !is_blank(byte)).copied().map(char::from).collect::<String>().into_bytes()
}

fn is_connector(next: char) -> bool {
    next == '-' || next == '_' || next.is_whitespace()
}

/// Implements `camelcase`, converting `some_name` to `SomeName`. Leading separators are kept, and only the last of
/// consecutive separators is removed.
fn pascal(text: &str) -> String {
    let mut output = String::with_capacity(text.len());
    let mut rest = text.chars().skip_while(|next| {
        let connector = is_connector(*next);
        if connector {
            output.push(*next);
        }
        connector
    });
    // Go duplicates the last separator if the string has only separators.
    let Some(first) = rest.next() else { return text.chars().chain(text.chars().next_back()).collect() };
    let rest: Vec<char> = rest.collect();
    let mut previous = upper(first);
    // In a word that starts with a capital, following capitals are lowercased, so `HTTPServer` is one word.
    let mut lowering = first.is_uppercase();
    for mut next in rest {
        if is_connector(next) && is_connector(previous) {
            output.push(previous);
            continue;
        }
        if is_connector(previous) {
            lowering = next.is_uppercase();
            next = upper(next);
        } else {
            if lowering && next.is_uppercase() {
                next = lower(next);
            } else {
                lowering = false;
            }
            output.push(previous);
        }
        previous = next;
    }
    output.push(previous);
    output
}

/// The kind of a segment of an identifier, for `snakecase` and `kebabcase`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    Number,
    /// A segment that is all capitals, or one capital followed by lowercase letters.
    Capital,
    Small,
    Connector,
    Punctuation,
    Other,
}

type Found<'t> = Option<(Part, &'t str)>;

/// Implements `snakecase` and `kebabcase`, converting `SomeName` to `some_name`. Digits join the preceding word, or the
/// following one if it is lowercase.
fn separated(text: &str, connector: char) -> String {
    let mut output = String::with_capacity(text.len() + 8);
    let join = |output: &mut String, next: Found<'_>| {
        if next.is_some_and(|(kind, _)| !matches!(kind, Part::Connector | Part::Punctuation)) {
            output.push(connector);
        }
    };
    let mut parts = Parts(text);
    let mut current = parts.next();
    while let Some((kind, part)) = current.filter(|_| !parts.0.is_empty()) {
        push(&mut output, kind, part, connector);
        current = parts.next();
        match (kind, current) {
            (Part::Connector | Part::Punctuation, _) => {}
            (Part::Number, _) => {
                current = push_word(&mut output, &mut parts, current);
                join(&mut output, current);
            }
            (_, Some((Part::Number, digits))) => {
                if parts.0.is_empty() {
                    break;
                }
                current = parts.next();
                if matches!(current, Some((Part::Small, _))) {
                    output.push(connector);
                    output.push_str(digits);
                    current = push_word(&mut output, &mut parts, current);
                } else {
                    output.push_str(digits);
                }
                join(&mut output, current);
            }
            _ => join(&mut output, current),
        }
    }
    if let Some((kind, part)) = current {
        push(&mut output, kind, part, connector);
    }
    output
}

/// Appends consecutive lowercase and digit segments to `output`, and returns the next segment.
fn push_word<'t>(output: &mut String, parts: &mut Parts<'t>, mut current: Found<'t>) -> Found<'t> {
    while let Some((Part::Small | Part::Number, part)) = current {
        output.push_str(part);
        current = parts.next();
    }
    current
}

fn push(output: &mut String, kind: Part, part: &str, connector: char) {
    match kind {
        Part::Capital => output.extend(part.chars().map(lower)),
        Part::Connector => output.extend(part.chars().map(|_| connector)),
        _ => output.push_str(part),
    }
}

/// An iterator over the segments of an identifier.
struct Parts<'t>(&'t str);

impl<'t> Iterator for Parts<'t> {
    type Item = (Part, &'t str);

    fn next(&mut self) -> Option<Self::Item> {
        let first = self.0.chars().next()?;
        let length_while = |same: &dyn Fn(char) -> bool| self.0.find(|next| !same(next)).unwrap_or(self.0.len());
        let small = |next: char| is_word_letter(next) && !next.is_uppercase();
        let (kind, length) = match first {
            first if is_connector(first) => (Part::Connector, length_while(&is_connector)),
            first if is_punctuation(first) => (Part::Punctuation, length_while(&is_punctuation)),
            first if first.is_uppercase() => (Part::Capital, capital_length(self.0, &small)),
            first if is_word_letter(first) => (Part::Small, length_while(&small)),
            first if first.is_numeric() => (Part::Number, length_while(&char::is_numeric)),
            _ => (Part::Other, length_while(&is_other)),
        };
        let (part, rest) = self.0.split_at(length);
        self.0 = rest;
        Some((kind, part))
    }
}

/// Returns the byte length of the capitalized word at the start of `text`: all of `Name`, or `HTTP` in `HTTPServer`.
fn capital_length(text: &str, small: &dyn Fn(char) -> bool) -> usize {
    let capitals = text.find(|next: char| !next.is_uppercase()).unwrap_or(text.len());
    let (run, rest) = text.split_at(capitals);
    if !rest.starts_with(small) {
        return capitals;
    }
    let last = run.chars().next_back().map_or(0, char::len_utf8);
    if capitals > last { capitals - last } else { capitals + rest.find(|next| !small(next)).unwrap_or(rest.len()) }
}

/// Returns whether the character is a letter other than a CJK ideograph.
fn is_word_letter(next: char) -> bool {
    is_letter(next) && !matches!(next, '\u{3400}'..='\u{4d85}' | '\u{4e00}'..='\u{9fcc}' | '\u{20000}'..='\u{2b81d}')
}

fn is_other(next: char) -> bool {
    !(is_connector(next) || is_word_letter(next) || next.is_numeric() || is_punctuation(next))
}
