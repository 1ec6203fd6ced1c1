//! Builds node trees from parser events. It expands aliases, applies merge keys, handles duplicate keys and enforces
//! limits.
//!
//! The builder uses an explicit stack, so deeply nested input cannot overflow the thread's stack.

use std::collections::BTreeMap;

use granit_parser::{Event, Parser, ScalarStyle, ScanError, Span};

use super::{
    Dialect, Document, DuplicateKeys, Error, ErrorKind, Limits, Node, Options, Scalar, Style, Tag, Warning, merge,
    plain, resolve,
};

/// Parses all documents, trying the fast path first. See [`super::parse_documents`].
pub(super) fn documents(text: &str, options: &Options) -> Result<Vec<Document>, Error> {
    if text.len() > options.limits.bytes {
        return Err(limit("bytes", options.limits.bytes, Position { line: 1, column: 1 }));
    }
    plain::documents(text, options).map_or_else(|| complete(text, options), Ok)
}

/// Parses all documents with the full YAML parser, bypassing the fast path.
pub(super) fn complete(text: &str, options: &Options) -> Result<Vec<Document>, Error> {
    let mut loader = Loader::new(options);
    for event in Parser::new_from_str_with_options(text, parser_options(text)) {
        let (event, span) = event.map_err(|error| syntax(&error))?;
        loader.handle(event, &span)?;
    }
    Ok(loader.finished)
}

/// Parses only the first document. Returns `None` if it is empty.
pub(super) fn first(text: &str, options: &Options) -> Result<Option<Document>, Error> {
    let is_one = !text.contains("\n---") && !text.contains("\n...");
    if is_one || text.len() > options.limits.bytes {
        return Ok(documents(text, options)?.into_iter().next());
    }
    let mut loader = Loader::new(options);
    for event in Parser::new_from_str_with_options(text, parser_options(text)) {
        let (event, span) = event.map_err(|error| syntax(&error))?;
        let is_end = matches!(event, Event::DocumentEnd { .. });
        loader.handle(event, &span)?;
        if is_end {
            break;
        }
    }
    Ok(loader.finished.pop())
}

pub(super) fn parser_options(text: &str) -> granit_parser::Options {
    granit_parser::options! {
        emit_comments: false,
        block_scalar_eof_without_line_feed: true,
        simple_key_max_lookahead: text.len().max(1024),
    }
}

#[derive(Clone, Copy)]
pub(super) struct Position {
    pub(super) line: u32,
    pub(super) column: u32,
}

impl Position {
    fn of(span: &Span) -> Self {
        let number = |value: usize| u32::try_from(value).unwrap_or(u32::MAX);
        Self { line: number(span.start.line()), column: number(span.start.col()).saturating_add(1) }
    }
}

/// A duplicate key. It is recorded until the end of the document, because its handling can depend on `apiVersion`.
pub(super) struct Duplicate {
    pub(super) key: String,
    pub(super) first_line: u32,
    pub(super) at: Position,
}

/// The path of the only mapping that Kustomize accepts with duplicates.
const ANNOTATIONS: [&str; 2] = ["metadata", "annotations"];

struct Loader<'o> {
    options: &'o Options,
    stack: Vec<Open>,
    anchors: BTreeMap<usize, Anchored>,
    duplicates: Vec<Duplicate>,
    /// Warnings for keys that a `<<` merge overwrote.
    replaced: Vec<Warning>,
    document_line: u32,
    nodes: usize,
    /// The total size of all scalars so far, including alias expansions.
    bytes: usize,
    copied_bytes: usize,
    finished: Vec<Document>,
}

/// A sequence or mapping that is still being parsed.
struct Open {
    anchor: usize,
    at: Position,
    content: Content,
    /// The nesting depth of the collection's content so far.
    height: usize,
    nodes_before: usize,
    bytes_before: usize,
}

enum Content {
    Sequence(Vec<Node>),
    Mapping { entries: Vec<(Scalar, Node)>, key: Option<Scalar>, merges: Vec<Merge> },
}

/// The value of a `<<` merge key, with its position in the mapping.
pub(super) struct Merge {
    pub(super) node: Node,
    /// The number of mapping entries that precede the merge key.
    pub(super) place: usize,
}

/// An anchored node and its size, kept for expanding aliases.
struct Anchored {
    node: Node,
    nodes: usize,
    bytes: usize,
    height: usize,
}

impl<'o> Loader<'o> {
    fn new(options: &'o Options) -> Self {
        Self {
            options,
            stack: Vec::new(),
            anchors: BTreeMap::new(),
            duplicates: Vec::new(),
            replaced: Vec::new(),
            document_line: 0,
            nodes: 0,
            bytes: 0,
            copied_bytes: 0,
            finished: Vec::new(),
        }
    }

    fn handle(&mut self, event: Event<'_>, span: &Span) -> Result<(), Error> {
        let at = Position::of(span);
        match event {
            Event::DocumentStart { .. } => {
                self.document_line = 0;
                self.anchors.clear();
                self.duplicates.clear();
                self.replaced.clear();
                Ok(())
            }
            Event::Scalar { value, style, anchor_id: anchor, tag, .. } => {
                self.begin(at)?;
                let tag = tag.as_deref().map(tag_name);
                // The parser reports an omitted value as `~`.
                let text = if style.is_omitted() { String::new() } else { value.into_owned() };
                let scalar = self.scalar(text, style, tag.as_deref(), at)?;
                let bytes = scalar.text.len();
                self.bytes = self.bytes.saturating_add(bytes);
                self.finish(Node::Scalar(scalar), Measure { anchor, nodes: 1, bytes, height: 0 }, at)
            }
            Event::SequenceStart { anchor_id, .. } => self.open(anchor_id, at, Content::Sequence(Vec::new())),
            Event::MappingStart { anchor_id, .. } => {
                self.open(anchor_id, at, Content::Mapping { entries: Vec::new(), key: None, merges: Vec::new() })
            }
            Event::SequenceEnd { .. } | Event::MappingEnd { .. } => self.close(),
            Event::Alias { anchor_id, .. } => self.alias(anchor_id, at),
            _ => Ok(()),
        }
    }

    /// Counts a new node and checks the node and depth limits.
    fn begin(&mut self, at: Position) -> Result<(), Error> {
        let Limits { nodes, depth, .. } = self.options.limits;
        if self.document_line == 0 {
            self.document_line = at.line;
        }
        self.nodes += 1;
        if self.nodes > nodes {
            return Err(limit("nodes", nodes, at));
        }
        if self.stack.len() > depth {
            return Err(limit("depth", depth, at));
        }
        Ok(())
    }

    fn open(&mut self, anchor: usize, at: Position, content: Content) -> Result<(), Error> {
        self.begin(at)?;
        let (nodes_before, bytes_before) = (self.nodes - 1, self.bytes);
        self.stack.push(Open { anchor, at, content, height: 0, nodes_before, bytes_before });
        Ok(())
    }

    fn close(&mut self) -> Result<(), Error> {
        let Some(open) = self.stack.pop() else { return Ok(()) };
        let node = match open.content {
            Content::Sequence(items) => Node::Sequence(items),
            Content::Mapping { mut entries, mut merges, .. } => {
                if self.options.dialect == Dialect::Sigs {
                    merge::replace_earlier(&mut entries, &merges, &mut self.replaced);
                    // With several merge keys, the last one takes precedence.
                    merges.reverse();
                }
                let mut entries = self.unique(entries);
                merge::apply_merge_keys(&mut entries, merges, open.at)?;
                Node::Mapping(entries)
            }
        };
        let (nodes, bytes) = (self.nodes - open.nodes_before, self.bytes - open.bytes_before);
        let measure = Measure { anchor: open.anchor, nodes, bytes, height: open.height + 1 };
        self.finish(node, measure, open.at)
    }

    fn alias(&mut self, anchor: usize, at: Position) -> Result<(), Error> {
        self.begin(at)?;
        let Limits { nodes, depth, .. } = self.options.limits;
        let Some(known) = self.anchors.get(&anchor) else {
            return Err(Error { line: at.line, column: at.column, kind: ErrorKind::Cycle });
        };
        self.nodes = self.nodes.saturating_add(known.nodes);
        if self.nodes > nodes {
            return Err(limit("nodes", nodes, at));
        }
        if self.stack.len() + known.height > depth {
            return Err(limit("depth", depth, at));
        }
        let Anchored { nodes, bytes, height, .. } = *known;
        self.copied_bytes = copied(self.copied_bytes, bytes, &self.options.limits, at)?;
        self.bytes = self.bytes.saturating_add(bytes);
        self.finish(known.node.clone(), Measure { anchor: 0, nodes, bytes, height }, at)
    }

    /// Adds a completed node to its parent, or finishes the document if it is the root.
    fn finish(&mut self, node: Node, measure: Measure, at: Position) -> Result<(), Error> {
        if measure.anchor != 0 {
            let Measure { nodes, bytes, height, .. } = measure;
            self.copied_bytes = copied(self.copied_bytes, bytes, &self.options.limits, at)?;
            let anchored = Anchored { node: node.clone(), nodes, bytes, height };
            self.nodes = self.nodes.saturating_add(measure.nodes);
            self.anchors.insert(measure.anchor, anchored);
        }
        let Some(parent) = self.stack.last_mut() else { return self.document(node, at) };
        parent.height = parent.height.max(measure.height);
        match &mut parent.content {
            Content::Sequence(items) => items.push(node),
            Content::Mapping { entries, key, merges } => match key.take() {
                None => match node {
                    Node::Scalar(scalar) => *key = Some(scalar),
                    // Kustomize accepts such a key until the mapping is converted to JSON.
                    Node::Sequence(_) | Node::Mapping(_) if self.options.dialect == Dialect::Kyaml => {
                        *key = Some(Scalar { line: at.line, ..Scalar::typed("", Tag::Nested) });
                    }
                    Node::Sequence(_) | Node::Mapping(_) => {
                        let name = format!("a {}", node.kind_name());
                        return Err(Error { line: at.line, column: at.column, kind: ErrorKind::Key(name) });
                    }
                },
                Some(name) if name.style == Style::Plain && name.text == "<<" => {
                    merges.push(Merge { node, place: entries.len() });
                }
                Some(name) => entries.push((name, node)),
            },
        }
        Ok(())
    }

    fn document(&mut self, node: Node, at: Position) -> Result<(), Error> {
        let mergeable = match self.options.duplicates {
            DuplicateKeys::Error => false,
            DuplicateKeys::Merge | DuplicateKeys::LastWins => true,
            DuplicateKeys::MergeInArgo | DuplicateKeys::LikeKustomize => {
                node.get("apiVersion").is_some_and(|version| version.text().starts_with("argoproj.io/"))
            }
        };
        let mut warnings = std::mem::take(&mut self.replaced);
        for Duplicate { key, first_line, at } in self.duplicates.drain(..) {
            if !mergeable {
                let kind = ErrorKind::DuplicateKey { key, first_line };
                return Err(Error { line: at.line, column: at.column, kind });
            }
            let outcome = match self.options.duplicates {
                DuplicateKeys::LastWins => "the last value is used",
                DuplicateKeys::Error
                | DuplicateKeys::Merge
                | DuplicateKeys::MergeInArgo
                | DuplicateKeys::LikeKustomize => "the values are merged",
            };
            let message = format!("mapping key \"{key}\" already defined at line {first_line}; {outcome}");
            warnings.push(Warning { line: at.line, message });
        }
        if node.is_null() {
            return Ok(());
        }
        if self.finished.len() >= self.options.limits.documents {
            return Err(limit("documents", self.options.limits.documents, at));
        }
        self.finished.push(Document { node, line: self.document_line, warnings });
        Ok(())
    }

    /// Combines entries with equal keys according to the duplicate key policy, and records each duplicate.
    fn unique(&mut self, entries: Vec<(Scalar, Node)>) -> Vec<(Scalar, Node)> {
        if !has_duplicates(&entries) {
            return entries;
        }
        let mut index: BTreeMap<String, usize> = BTreeMap::new();
        let mut result: Vec<(Scalar, Node)> = Vec::with_capacity(entries.len());
        for (key, value) in entries {
            let known = index.get(&key.text).and_then(|at| result.get_mut(*at));
            if let Some((first, existing)) = known {
                if self.is_in_kustomize_annotations(&key.text) {
                    join_annotations(existing, value);
                    continue;
                }
                let at = Position { line: key.line, column: 1 };
                self.duplicates.push(Duplicate { key: key.text, first_line: first.line, at });
                if self.options.duplicates == DuplicateKeys::LastWins {
                    *existing = value;
                } else {
                    merge::deep_merge(existing, value);
                }
            } else {
                index.insert(key.text.clone(), result.len());
                result.push((key, value));
            }
        }
        result
    }

    /// Returns whether Kustomize's rule for annotations applies to `key` of the mapping that has just been closed.
    fn is_in_kustomize_annotations(&self, key: &str) -> bool {
        let parents = self.stack.iter().map(|open| match &open.content {
            Content::Mapping { key: Some(parent), .. } => parent.text.as_str(),
            Content::Mapping { .. } | Content::Sequence(_) => "",
        });
        let is_argo = self.stack.first().is_some_and(|root| match &root.content {
            Content::Mapping { entries, .. } => {
                entries.iter().any(|(key, value)| key.text == "apiVersion" && value.text().starts_with("argoproj.io/"))
            }
            Content::Sequence(_) => false,
        });
        self.options.duplicates == DuplicateKeys::LikeKustomize
            && !is_argo
            && (parents.clone().eq(ANNOTATIONS) || parents.chain([key]).eq(ANNOTATIONS))
    }

    fn scalar(&self, text: String, style: ScalarStyle, tag: Option<&str>, at: Position) -> Result<Scalar, Error> {
        let style = match style {
            ScalarStyle::SingleQuoted { .. } => Style::SingleQuoted,
            ScalarStyle::DoubleQuoted { .. } => Style::DoubleQuoted,
            ScalarStyle::Literal { .. } => Style::Literal,
            ScalarStyle::Folded { .. } => Style::Folded,
            _ => Style::Plain,
        };
        let found = if style == Style::Plain { Tag::from(&resolve(&text, self.options.dialect)) } else { Tag::Str };
        let (tag, style) = match tag {
            None => (found, style),
            Some("!") => (Tag::Str, style),
            Some(name) => {
                let tag = declared(name, &text, self.options.dialect).ok_or_else(|| Error {
                    line: at.line,
                    column: at.column,
                    kind: ErrorKind::Tag { tag: name.to_owned() },
                })?;
                (tag, Style::Tagged)
            }
        };
        Ok(Scalar { text, tag, style, line: at.line, shared: 0 })
    }
}

struct Measure {
    anchor: usize,
    nodes: usize,
    bytes: usize,
    height: usize,
}

/// Returns the type for the explicit tag `name`, or `None` if `text` is not valid for it. Like go-yaml, this resolves
/// quoted text too.
fn declared(name: &str, text: &str, dialect: Dialect) -> Option<Tag> {
    let found = Tag::from(&resolve(text, dialect));
    match name {
        "!!str" => Some(Tag::Str),
        "!!binary" => Some(Tag::Binary),
        "!!int" => (found == Tag::Int).then_some(Tag::Int),
        "!!float" => matches!(found, Tag::Int | Tag::Float).then_some(Tag::Float),
        "!!bool" => (found == Tag::Bool).then_some(Tag::Bool),
        "!!null" => (found == Tag::Null).then_some(Tag::Null),
        "!!timestamp" => (found == Tag::Timestamp).then_some(Tag::Timestamp),
        _ => Some(Tag::Other),
    }
}

fn tag_name(tag: &granit_parser::Tag) -> String {
    match tag.core_suffix() {
        Some(suffix) => format!("!!{suffix}"),
        None => match (tag.handle(), tag.suffix()) {
            ("tag:yaml.org,2002:", suffix) => format!("!!{suffix}"),
            (handle, suffix) => format!("{handle}{suffix}"),
        },
    }
}

/// Combines two values of `metadata.annotations`, or of one annotation, as Kustomize does.
fn join_annotations(existing: &mut Node, later: Node) {
    let is_mapping = matches!(existing, Node::Mapping(_));
    if is_mapping && later.is_null() {
        return;
    }
    let first = std::mem::replace(existing, later);
    if is_mapping {
        merge::deep_merge(existing, first);
    }
}

pub(super) fn has_duplicates(entries: &[(Scalar, Node)]) -> bool {
    /// The largest mapping for which comparing all pairs of keys is faster than sorting.
    const PAIRWISE: usize = 16;
    if entries.len() <= PAIRWISE {
        return entries
            .iter()
            .enumerate()
            .any(|(index, (key, _))| entries.iter().take(index).any(|(other, _)| other.text == key.text));
    }
    let mut names: Vec<&str> = entries.iter().map(|(key, _)| key.text.as_str()).collect();
    names.sort_unstable();
    names.windows(2).any(|pair| pair.first() == pair.last())
}

/// Adds `more` to the number of copied bytes, and fails if the total exceeds the limit.
fn copied(before: usize, more: usize, limits: &Limits, at: Position) -> Result<usize, Error> {
    let now = before.saturating_add(more);
    if now > limits.copied_bytes { Err(limit("copied_bytes", limits.copied_bytes, at)) } else { Ok(now) }
}

fn limit(name: &'static str, limit: usize, at: Position) -> Error {
    Error { line: at.line, column: at.column, kind: ErrorKind::Limit { name, limit } }
}

pub(super) fn syntax(error: &ScanError) -> Error {
    let number = |value: usize| u32::try_from(value).unwrap_or(u32::MAX);
    Error {
        line: number(error.marker().line()).max(1),
        column: number(error.marker().col()).saturating_add(1),
        kind: ErrorKind::Syntax(error.info()),
    }
}
