//! A YAML tree with source positions, for tools that report a line or edit a file in place.
//!
//! Unlike a value tree, an outline keeps duplicate keys, aliases and the source range of each node.

use granit_parser::{Event, Parser, ScalarStyle, ScanError};

use super::{Error, ErrorKind, Limits, load};

/// A YAML node with its source range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outline {
    /// The node's type and children.
    pub content: OutlineContent,
    /// The node's source range. A block scalar starts at its first content line, after the `|`.
    pub place: SourceRange,
}

/// The type and children of an [`Outline`] node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OutlineContent {
    /// A scalar, with its text after unescaping and folding.
    Scalar {
        text: String,
        /// Whether it is a block scalar (`|` or `>`).
        block: bool,
    },
    Sequence(Vec<Outline>),
    /// All key and value pairs in source order, including duplicate keys.
    Mapping(Vec<(Outline, Outline)>),
    /// An unexpanded alias (`*name`).
    Alias,
}

/// A range of lines and columns in a YAML source.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SourceRange {
    /// Line of the first character, from 1.
    pub line: u32,
    /// Column of the first character, in characters from 1.
    pub column: u32,
    /// Line of the last character.
    pub end_line: u32,
    /// Column after the last character.
    pub end_column: u32,
}

impl Outline {
    /// Returns the key and value nodes of the first mapping entry named `key`.
    #[must_use]
    pub fn entry(&self, key: &str) -> Option<(&Self, &Self)> {
        self.entries().iter().find(|(name, _)| name.text() == key).map(|(name, value)| (name, value))
    }

    /// Returns the mapping's entries, or an empty slice for any other node.
    #[must_use]
    pub fn entries(&self) -> &[(Self, Self)] {
        match &self.content {
            OutlineContent::Mapping(entries) => entries,
            _ => &[],
        }
    }

    /// Returns the sequence's items, or an empty slice for any other node.
    #[must_use]
    pub fn items(&self) -> &[Self] {
        match &self.content {
            OutlineContent::Sequence(items) => items,
            _ => &[],
        }
    }

    /// Returns the scalar's text, or an empty string for any other node.
    #[must_use]
    pub fn text(&self) -> &str {
        match &self.content {
            OutlineContent::Scalar { text, .. } => text,
            _ => "",
        }
    }
}

/// Parses every document in `text`, including empty ones, into an outline.
///
/// # Errors
/// Returns the first syntax error or exceeded limit.
pub fn outline(text: &str, limits: &Limits) -> Result<Vec<Outline>, Error> {
    if text.len() > limits.bytes {
        let kind = ErrorKind::Limit { name: "bytes", limit: limits.bytes };
        return Err(Error { line: 1, column: 1, kind });
    }
    let lines = text.lines().collect();
    let mut builder = Builder { limits, lines, stack: Vec::new(), nodes: 0, finished: Vec::new() };
    for event in Parser::new_from_str_with_options(text, load::parser_options(text)) {
        let (event, span) = event.map_err(|error: ScanError| load::syntax(&error))?;
        let number = |value: usize| u32::try_from(value).unwrap_or(u32::MAX);
        let place = SourceRange {
            line: number(span.start.line()),
            column: number(span.start.col()).saturating_add(1),
            end_line: number(span.end.line()),
            end_column: number(span.end.col()).saturating_add(1),
        };
        builder.handle(event, place)?;
    }
    Ok(builder.finished)
}

struct Builder<'l> {
    limits: &'l Limits,
    lines: Vec<&'l str>,
    stack: Vec<Open>,
    nodes: usize,
    finished: Vec<Outline>,
}

/// A sequence or mapping that is still being parsed.
struct Open {
    place: SourceRange,
    content: OutlineContent,
    key: Option<Outline>,
}

impl Builder<'_> {
    fn handle(&mut self, event: Event<'_>, mut place: SourceRange) -> Result<(), Error> {
        let content = match event {
            Event::Scalar { value, style, .. } => {
                let block = matches!(style, ScalarStyle::Literal { .. } | ScalarStyle::Folded { .. });
                if block {
                    self.end_block(&mut place);
                }
                let text = if style.is_omitted() { String::new() } else { value.into_owned() };
                OutlineContent::Scalar { text, block }
            }
            Event::Alias { .. } => OutlineContent::Alias,
            Event::SequenceStart { .. } => return self.open(place, OutlineContent::Sequence(Vec::new())),
            Event::MappingStart { .. } => return self.open(place, OutlineContent::Mapping(Vec::new())),
            Event::SequenceEnd { .. } | Event::MappingEnd { .. } => {
                let Some(open) = self.stack.pop() else { return Ok(()) };
                let place = covered(open.place, &open.content, place);
                self.add(Outline { content: open.content, place });
                return Ok(());
            }
            _ => return Ok(()),
        };
        self.count(place)?;
        self.add(Outline { content, place });
        Ok(())
    }

    /// Moves the end of a block scalar to its last non-blank line. The parser reports the position of the next token
    /// instead.
    fn end_block(&self, place: &mut SourceRange) {
        let line =
            |number: u32| self.lines.get(usize::try_from(number).ok()?.checked_sub(1)?).map(|line| line.trim_end());
        let lines = (place.line..=place.end_line).rev().skip(usize::from(place.end_column == 1));
        let last = lines.filter_map(|number| Some((number, line(number)?))).find(|(_, line)| !line.is_empty());
        if let Some((number, line)) = last {
            place.end_line = number;
            place.end_column = u32::try_from(line.chars().count()).unwrap_or(u32::MAX).saturating_add(1);
        }
    }

    fn open(&mut self, place: SourceRange, content: OutlineContent) -> Result<(), Error> {
        self.count(place)?;
        self.stack.push(Open { place, content, key: None });
        Ok(())
    }

    fn count(&mut self, place: SourceRange) -> Result<(), Error> {
        self.nodes += 1;
        let Limits { nodes, depth, .. } = *self.limits;
        let exceeded = [("nodes", self.nodes, nodes), ("depth", self.stack.len(), depth)];
        match exceeded.into_iter().find(|(_, found, limit)| found > limit) {
            None => Ok(()),
            Some((name, _, limit)) => {
                Err(Error { line: place.line, column: place.column, kind: ErrorKind::Limit { name, limit } })
            }
        }
    }

    fn add(&mut self, node: Outline) {
        let Some(parent) = self.stack.last_mut() else { return self.finished.push(node) };
        match &mut parent.content {
            OutlineContent::Sequence(items) => items.push(node),
            OutlineContent::Mapping(entries) => match parent.key.take() {
                None => parent.key = Some(node),
                Some(key) => entries.push((key, node)),
            },
            OutlineContent::Scalar { .. } | OutlineContent::Alias => {}
        }
    }
}

/// Returns the source range of a collection. A block collection ends at its last child, because its end event is
/// positioned at the next token.
fn covered(start: SourceRange, content: &OutlineContent, end: SourceRange) -> SourceRange {
    let last = match content {
        OutlineContent::Sequence(items) => items.last(),
        OutlineContent::Mapping(entries) => entries.last().map(|(_, value)| value),
        OutlineContent::Scalar { .. } | OutlineContent::Alias => None,
    };
    let flow = end.end_column > end.column || end.end_line > end.line;
    let end = match last {
        Some(last) if !flow => last.place,
        _ => end,
    };
    SourceRange { end_line: end.end_line, end_column: end.end_column, ..start }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A node's text with its start and end positions.
    type Placed = (String, (u32, u32), (u32, u32));

    fn places(text: &str) -> Vec<Placed> {
        fn walk(node: &Outline, found: &mut Vec<Placed>) {
            let place = node.place;
            let name = match &node.content {
                OutlineContent::Scalar { text, .. } => text.clone(),
                OutlineContent::Sequence(_) => "[]".to_owned(),
                OutlineContent::Mapping(_) => "{}".to_owned(),
                OutlineContent::Alias => "*".to_owned(),
            };
            found.push((name, (place.line, place.column), (place.end_line, place.end_column)));
            node.items().iter().for_each(|item| walk(item, found));
            for (key, value) in node.entries() {
                walk(key, found);
                walk(value, found);
            }
        }
        let mut found = Vec::new();
        outline(text, &Limits::default()).unwrap().iter().for_each(|document| walk(document, &mut found));
        found
    }

    #[test]
    fn nodes_have_their_source_ranges() {
        let text = "# c\na:\n  - ü: 1\n  - [x, y]\n\nb: |\n  one\n  two\n\na: {k: v}\nc:\n";
        let expect = [
            ("{}", (2, 1), (11, 2)),
            ("a", (2, 1), (2, 2)),
            ("[]", (3, 3), (4, 11)),
            ("{}", (3, 5), (3, 9)),
            ("ü", (3, 5), (3, 6)),
            ("1", (3, 8), (3, 9)),
            ("[]", (4, 5), (4, 11)),
            ("x", (4, 6), (4, 7)),
            ("y", (4, 9), (4, 10)),
            ("b", (6, 1), (6, 2)),
            ("one\ntwo\n", (7, 3), (8, 6)),
            ("a", (10, 1), (10, 2)),
            ("{}", (10, 4), (10, 10)),
            ("k", (10, 5), (10, 6)),
            ("v", (10, 8), (10, 9)),
            ("c", (11, 1), (11, 2)),
            ("", (11, 2), (11, 2)),
        ];
        let expect: Vec<_> = expect.into_iter().map(|(text, start, end)| (text.to_owned(), start, end)).collect();
        assert_eq!(places(text), expect);
    }

    #[test]
    fn invalid_and_too_deep_input_is_rejected() {
        let limits = Limits { depth: 3, ..Limits::default() };
        assert!(outline("[[[[[]]]]]", &limits).is_err());
        assert!(outline("a: [", &Limits::default()).is_err());
    }
}
