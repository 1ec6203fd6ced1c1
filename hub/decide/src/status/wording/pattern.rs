//! The pattern syntax of the phrase tables, and the matching of one phrase.
//!
//! By default a pattern matches whole clauses: it starts at the start of the message or after `: `, `; `, `, ` or `(`, and it
//! ends at the end of the message or before such punctuation.
//!
//! | syntax | meaning |
//! |---|---|
//! | `{name}` | one word, which the replacement can repeat |
//! | `{applications}` | one word, optionally followed by "and N more" |
//! | leading `^` | matches only at the start of the message; required if the pattern begins with a placeholder |
//! | leading `~` | may start at any word |
//! | trailing `~` | may end at any word |
//! | vertical bar | ignored; marks where two string literals of the source are joined |

/// The placeholder that also matches a trailing "and N more".
const LIST_PLACEHOLDER: &str = "applications";

/// A stored phrase and its replacement.
#[derive(Debug)]
pub(super) struct Phrase {
    start: Start,
    /// Whether the match may end in the middle of a clause.
    has_open_end: bool,
    stored: Template,
    plain: Template,
}

/// The positions at which a phrase may start.
#[derive(Clone, Copy, Debug)]
enum Start {
    Message,
    Clause,
    Word,
}

/// Text with placeholders.
#[derive(Debug)]
struct Template {
    /// The text before the first placeholder.
    prefix: String,
    /// The name of each placeholder and the text that follows it.
    parts: Vec<(String, String)>,
}

impl Template {
    fn new(text: &str) -> Self {
        let mut pieces = text.split('{');
        let mut template = Self { prefix: pieces.next().unwrap_or_default().to_owned(), parts: Vec::new() };
        for piece in pieces {
            let (name, literal) = piece.split_once('}').unwrap_or((piece, ""));
            template.parts.push((name.to_owned(), literal.to_owned()));
        }
        template
    }
}

impl Phrase {
    pub(super) fn new(stored: &str, plain: &str) -> Self {
        let start = match stored.chars().next() {
            Some('^') => Start::Message,
            Some('~') => Start::Word,
            _ => Start::Clause,
        };
        let text = stored.trim_matches(['^', '~']).replace('|', "");
        Self { start, has_open_end: stored.ends_with('~'), stored: Template::new(&text), plain: Template::new(plain) }
    }

    /// Returns the first word of the pattern, which is empty if the pattern begins with a placeholder.
    pub(super) fn first_word(&self) -> &str {
        first_word(&self.stored.prefix)
    }

    /// Matches the phrase at the start of `text`, and returns the replacement and the number of bytes that it replaces.
    /// `before` is the part of the message that precedes `text`.
    pub(super) fn replace(&self, before: &str, text: &str) -> Option<(String, usize)> {
        let mut rest = text.strip_prefix(self.stored.prefix.as_str()).filter(|_| self.may_start_after(before))?;
        let mut values = Vec::new();
        for (name, literal) in &self.stored.parts {
            let (value, after) = split_value(name, rest, literal)?;
            values.push((name, value));
            rest = after;
        }
        let ends_word = self.has_open_end && rest.starts_with(' ');
        if !ends_word && !is_clause_end(rest) {
            return None;
        }
        let mut plain = self.plain.prefix.clone();
        for (name, literal) in &self.plain.parts {
            let (_, value) = values.iter().find(|(known, _)| *known == name)?;
            plain.extend([*value, literal.as_str()]);
        }
        Some((plain, text.len() - rest.len()))
    }

    fn may_start_after(&self, before: &str) -> bool {
        match self.start {
            Start::Message => before.is_empty(),
            Start::Clause => before.is_empty() || [": ", "; ", ", ", "("].iter().any(|mark| before.ends_with(mark)),
            Start::Word => true,
        }
    }
}

/// Returns the letters at the start of `text`.
pub(super) fn first_word(text: &str) -> &str {
    let length = text.bytes().take_while(u8::is_ascii_alphabetic).count();
    text.get(..length).unwrap_or_default()
}

/// Returns the value of a placeholder at the start of `text`, and the text after the `literal` that must follow it. An empty
/// `literal` means that the value ends the clause.
///
/// The shortest value wins and no other is tried, which keeps matching linear.
fn split_value<'a>(name: &str, text: &'a str, literal: &str) -> Option<(&'a str, &'a str)> {
    let word = text.find(char::is_whitespace).unwrap_or(text.len());
    let more = text.get(word..).filter(|_| name == LIST_PLACEHOLDER).and_then(and_more_length);
    let lengths = more.map_or(1..=word, |more| word + more..=word + more);
    lengths.filter_map(|length| text.split_at_checked(length)).find_map(|(value, rest)| {
        let after = rest.strip_prefix(literal)?;
        (!literal.is_empty() || is_clause_end(after)).then_some((value, after))
    })
}

/// Returns the length of " and N more" at the start of `text`.
fn and_more_length(text: &str) -> Option<usize> {
    let rest = text.strip_prefix(" and ")?.trim_start_matches(|digit: char| digit.is_ascii_digit());
    Some(text.len() - rest.strip_prefix(" more")?.len())
}

/// Returns whether a clause ends immediately before `rest`.
fn is_clause_end(rest: &str) -> bool {
    match rest.as_bytes() {
        [] | [b')' | b']', ..] | [b' ', b'(', ..] => true,
        [b':' | b';' | b',' | b'.', after @ ..] => matches!(after, [] | [b' ', ..]),
        _ => false,
    }
}
