//! Parses a Markdown page into the links, headings and code that the documentation checks need.

use std::{collections::BTreeSet, ops::Range};

use pulldown_cmark::{CodeBlockKind, Event, HeadingLevel, Options, Parser, Tag, TagEnd};

/// The links, heading anchors and code of one Markdown page.
#[derive(Debug, Default)]
pub(in super::super) struct Page {
    /// The page's path, relative to the repository root.
    pub(in super::super) path: String,
    pub(super) links: Vec<Link>,
    /// The anchors that GitHub generates for the headings.
    pub(super) anchors: BTreeSet<String>,
    pub(super) blocks: Vec<Block>,
    /// The inline code spans.
    pub(super) spans: Vec<Span>,
}

#[derive(Debug)]
pub(super) struct Link {
    pub(super) line: usize,
    pub(super) target: String,
    pub(super) text: String,
}

/// A code block.
#[derive(Debug, Default)]
pub(super) struct Block {
    /// The line number of the first line of code.
    pub(super) line: usize,
    pub(super) language: String,
    pub(super) text: String,
}

/// An inline code span and its position in the page.
#[derive(Debug)]
pub(super) struct Span {
    pub(super) line: usize,
    pub(super) text: String,
    /// The nearest level-2 heading above the span.
    pub(super) chapter: String,
    /// The zero-based table column, or `None` outside a table body.
    pub(super) column: Option<usize>,
}

impl Page {
    pub(in super::super) fn read(path: &str, text: &str) -> Self {
        let mut reader = Reader { page: Self { path: path.to_owned(), ..Self::default() }, ..Reader::default() };
        for (event, range) in Parser::new_ext(text, Options::ENABLE_TABLES).into_offset_iter() {
            reader.take(event, || line(text, &range));
        }
        reader.page
    }
}

fn line(text: &str, range: &Range<usize>) -> usize {
    text.bytes().take(range.start).filter(|byte| *byte == b'\n').count() + 1
}

/// The state of the Markdown parser within a page.
#[derive(Default)]
struct Reader {
    page: Page,
    heading: Option<String>,
    chapter: String,
    column: Option<usize>,
    link: Option<Link>,
    block: Option<Block>,
}

impl Reader {
    fn take(&mut self, event: Event<'_>, line: impl Fn() -> usize) {
        match event {
            Event::Start(tag) => self.start(tag, &line),
            Event::End(tag) => self.end(tag),
            Event::Text(text) => self.text(&text),
            Event::Code(text) => {
                self.text(&text);
                let (chapter, column) = (self.chapter.clone(), self.column);
                self.page.spans.push(Span { line: line(), text: text.into_string(), chapter, column });
            }
            _ => {}
        }
    }

    fn start(&mut self, tag: Tag<'_>, line: &impl Fn() -> usize) {
        match tag {
            Tag::Heading { .. } => self.heading = Some(String::new()),
            Tag::Link { dest_url, .. } => {
                self.link = Some(Link { line: line(), target: dest_url.into_string(), text: String::new() });
            }
            Tag::CodeBlock(kind) => {
                let language =
                    if let CodeBlockKind::Fenced(language) = kind { language.into_string() } else { String::new() };
                self.block = Some(Block { line: line() + 1, language, text: String::new() });
            }
            Tag::TableRow => self.column = Some(0),
            _ => {}
        }
    }

    fn end(&mut self, tag: TagEnd) {
        match tag {
            TagEnd::Heading(level) => {
                let heading = self.heading.take().unwrap_or_default();
                self.add_anchor(&heading);
                if level == HeadingLevel::H2 {
                    self.chapter = heading;
                }
            }
            TagEnd::Link => self.page.links.extend(self.link.take()),
            TagEnd::CodeBlock => self.page.blocks.extend(self.block.take()),
            TagEnd::TableCell => self.column = self.column.map(|column| column + 1),
            TagEnd::TableRow => self.column = None,
            _ => {}
        }
    }

    fn text(&mut self, text: &str) {
        let heading = self.heading.as_mut();
        let link = self.link.as_mut().map(|link| &mut link.text);
        let block = self.block.as_mut().map(|block| &mut block.text);
        heading.into_iter().chain(link).chain(block).for_each(|open| open.push_str(text));
    }

    /// Adds a heading's anchor as GitHub builds it: lowercase, dashes for spaces, no punctuation, and `-1`, `-2` for
    /// duplicates.
    fn add_anchor(&mut self, heading: &str) {
        let kept = heading.to_lowercase().replace(' ', "-");
        let name: String = kept.chars().filter(|it| it.is_alphanumeric() || matches!(it, '-' | '_')).collect();
        let free = (0..).map(|count| if count == 0 { name.clone() } else { format!("{name}-{count}") });
        let free = { free }.find(|name| !self.page.anchors.contains(name));
        self.page.anchors.extend(free);
    }
}
