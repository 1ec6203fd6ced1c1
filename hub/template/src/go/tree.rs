//! The syntax tree of a Go template. Each node has its source offset and prints as in Go, because error messages
//! contain both.
//!
//! Nodes are stored in a few flat lists and refer to each other and to the source by index. Most of a chart's templates
//! never run, and allocating each node separately would cost more than parsing it.

use std::{borrow::Cow, fmt, sync::Arc};

use super::{
    function::Function,
    quote::{quoted, unquoted},
    text::lossy,
};

/// An index range into the source text or into one of the node lists of [`ParsedSource`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Span {
    start: u32,
    end: u32,
}

impl Span {
    /// Creates a span. The indices fit in 32 bits because the parser rejects larger texts, and no list is longer than
    /// the text.
    pub(super) fn new(start: usize, end: usize) -> Self {
        let place = |place| u32::try_from(place).unwrap_or(u32::MAX);
        Self { start: place(start), end: place(end) }
    }

    pub(super) fn start(self) -> usize {
        self.start as usize
    }

    pub(super) fn end(self) -> usize {
        self.end as usize
    }

    /// Returns the start offset, which is the position of a node that begins with this span.
    pub(super) fn position(self) -> u32 {
        self.start
    }

    pub(super) fn is_empty(self) -> bool {
        self.start == self.end
    }

    /// Returns the span from the start of `self` to the end of `last`.
    pub(super) fn to(self, last: Self) -> Self {
        Self { end: last.end, ..self }
    }

    fn of<T>(self, list: &[T]) -> &[T] {
        list.get(self.start()..self.end()).unwrap_or_default()
    }
}

/// A template's source text and the lists of all its syntax nodes.
#[derive(Debug, Default)]
pub(super) struct ParsedSource {
    pub(super) text: Box<str>,
    pub(super) statements: Vec<Statement>,
    pub(super) arms: Vec<Arm>,
    pub(super) commands: Vec<Command>,
    pub(super) terms: Vec<Term>,
    /// The names of the variables that pipelines declare or assign.
    pub(super) variables: Vec<Span>,
    pub(super) functions: Vec<Arc<Function>>,
}

/// The typical number of source bytes per node of each kind in Helm charts, used to preallocate the lists.
const BYTES_PER_NODE: usize = 64;

impl ParsedSource {
    /// Creates empty node lists with capacity for parsing `text`.
    pub(super) fn of(text: &str) -> Self {
        let room = text.len() / BYTES_PER_NODE;
        Self {
            text: text.into(),
            statements: Vec::with_capacity(room),
            commands: Vec::with_capacity(room),
            terms: Vec::with_capacity(room),
            ..Self::default()
        }
    }

    pub(super) fn text(&self, span: Span) -> &str {
        self.text.get(span.start()..span.end()).unwrap_or_default()
    }

    pub(super) fn bytes(&self, span: Span) -> &[u8] {
        span.of(self.text.as_bytes())
    }

    pub(super) fn statements(&self, span: Span) -> &[Statement] {
        span.of(&self.statements)
    }

    pub(super) fn arms(&self, span: Span) -> &[Arm] {
        span.of(&self.arms)
    }

    pub(super) fn commands(&self, span: Span) -> &[Command] {
        span.of(&self.commands)
    }

    pub(super) fn terms(&self, span: Span) -> &[Term] {
        span.of(&self.terms)
    }

    pub(super) fn variables(&self, span: Span) -> &[Span] {
        span.of(&self.variables)
    }

    pub(super) fn function(&self, span: Span) -> Option<&Function> {
        span.of(&self.functions).first().map(AsRef::as_ref)
    }

    /// Returns the decoded value of the string literal at `span`.
    pub(super) fn literal(&self, span: Span) -> Cow<'_, [u8]> {
        literal(self.text(span)).unwrap_or_default()
    }

    /// Returns a wrapper that displays `node` as Go prints it.
    pub(super) fn shown<'p, N>(&'p self, node: &'p N) -> NodeDisplay<'p, N> {
        NodeDisplay { parsed: self, node }
    }
}

/// Decodes a double-quoted or backquoted literal, borrowing it if it has no escapes. Returns `None` if it is malformed.
pub(super) fn literal(text: &str) -> Option<Cow<'_, [u8]>> {
    let (quote, inside) = text.as_bytes().split_first()?;
    let (_, inside) = inside.split_last()?;
    let special = if *quote == b'"' { b'\\' } else { b'\r' };
    if inside.contains(&special) { unquoted(text).map(Cow::Owned) } else { Some(Cow::Borrowed(inside)) }
}

/// One parsed template: either the top level of a source text or the body of a `define` or `block`.
#[derive(Debug)]
pub(super) struct Tree {
    /// The name by which the template is invoked.
    pub(super) name: Arc<str>,
    /// Whether this is the top-level template of its source text rather than a definition.
    pub(super) is_text: bool,
    /// Whether the template contains only whitespace. An empty template never replaces another one.
    pub(super) is_empty: bool,
    /// The name of the source text, for error messages.
    pub(super) source: Arc<str>,
    pub(super) parsed: Arc<ParsedSource>,
    pub(super) root: Span,
}

impl Tree {
    /// Returns a copy of this template for an identical source text with the name `source`.
    pub(super) fn moved(&self, source: &Arc<str>) -> Self {
        let name = Arc::clone(if self.is_text { source } else { &self.name });
        Self { name, source: Arc::clone(source), parsed: Arc::clone(&self.parsed), ..*self }
    }

    /// Formats a byte offset as `NAME:LINE:COLUMN`. As in Go, columns are 0-based byte counts.
    pub(super) fn location(&self, position: usize) -> String {
        let before = self.parsed.bytes(Span::new(0, position));
        let line = before.iter().filter(|byte| **byte == b'\n').count() + 1;
        let column = before.iter().rev().take_while(|byte| **byte != b'\n').count();
        format!("{}:{line}:{column}", self.source)
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Statement {
    /// Literal text outside any action.
    Text(Span),
    Action(Pipe),
    If(Branches),
    With(Branches),
    Range(Range),
    Template(Invocation),
    Break,
    Continue,
}

/// An `if` or `with` statement. The first branch whose pipeline is true runs.
#[derive(Clone, Copy, Debug)]
pub(super) struct Branches {
    pub(super) arms: Span,
    pub(super) otherwise: Span,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Arm {
    pub(super) pipe: Pipe,
    pub(super) body: Span,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Range {
    pub(super) pipe: Pipe,
    pub(super) body: Span,
    pub(super) otherwise: Span,
}

/// A `{{template "name" pipeline}}` action.
#[derive(Clone, Copy, Debug)]
pub(super) struct Invocation {
    /// The quoted name of the invoked template.
    pub(super) name: Span,
    pub(super) pipe: Option<Pipe>,
}

/// A pipeline: a list of commands, each of which receives the previous result as its last argument.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pipe {
    pub(super) position: u32,
    /// Whether the variables are assigned with `=` rather than declared with `:=`.
    pub(super) assigns: bool,
    /// The names of the variables that the pipeline sets, including the `$`.
    pub(super) variables: Span,
    pub(super) commands: Span,
}

/// One pipeline stage: a term followed by its arguments. It is never empty.
#[derive(Clone, Copy, Debug)]
pub(super) struct Command {
    pub(super) terms: Span,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Term {
    pub(super) position: u32,
    pub(super) kind: TermKind,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum TermKind {
    Dot,
    Nil,
    Bool(bool),
    Number(Span),
    /// A string literal, including its quotes.
    Text(Span),
    /// A field chain on dot, such as `.a.b`.
    Field(Span),
    /// A variable with optional fields, such as `$x.a.b`. `fields` includes the dots.
    Variable {
        name: Span,
        fields: Span,
    },
    Function {
        name: Span,
        /// The function's index in [`ParsedSource::functions`].
        function: Span,
    },
    /// A field chain on another term, such as `(pipeline).a.b`. `base` is one term, and `fields` includes the dots.
    Chain {
        base: Span,
        fields: Span,
    },
    Pipe(Pipe),
}

impl Term {
    /// Returns whether the term is a literal, `nil` or dot, none of which can be called or followed by fields.
    pub(super) fn is_constant(&self) -> bool {
        matches!(self.kind, TermKind::Bool(_) | TermKind::Dot | TermKind::Nil | TermKind::Number(_) | TermKind::Text(_))
    }
}

/// Splits a field chain such as `.a.b` into its names.
pub(super) fn names(fields: &[u8]) -> impl Iterator<Item = &[u8]> {
    fields.split(|byte| *byte == b'.').skip(1)
}

/// A wrapper that displays a syntax node as Go prints it. See [`ParsedSource::shown`].
pub(super) struct NodeDisplay<'p, N> {
    parsed: &'p ParsedSource,
    node: &'p N,
}

impl fmt::Display for NodeDisplay<'_, Term> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parsed = self.parsed;
        match self.node.kind {
            TermKind::Dot => f.write_str("."),
            TermKind::Nil => f.write_str("nil"),
            TermKind::Bool(value) => write!(f, "{value}"),
            TermKind::Number(text) | TermKind::Text(text) | TermKind::Field(text) => f.write_str(parsed.text(text)),
            TermKind::Function { name, .. } => f.write_str(parsed.text(name)),
            TermKind::Variable { name, fields } => {
                f.write_str(parsed.text(name))?;
                f.write_str(parsed.text(fields))
            }
            TermKind::Chain { base, fields } => {
                parsed.terms(base).iter().try_for_each(|base| write_argument(f, parsed, base))?;
                f.write_str(parsed.text(fields))
            }
            TermKind::Pipe(pipe) => write!(f, "{}", parsed.shown(&pipe)),
        }
    }
}

/// Writes a term, adding parentheses if it is a nested pipeline.
fn write_argument(f: &mut fmt::Formatter<'_>, parsed: &ParsedSource, term: &Term) -> fmt::Result {
    let shown = parsed.shown(term);
    if matches!(term.kind, TermKind::Pipe(_)) { write!(f, "({shown})") } else { write!(f, "{shown}") }
}

impl fmt::Display for NodeDisplay<'_, Command> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, term) in self.parsed.terms(self.node.terms).iter().enumerate() {
            f.write_str(if index > 0 { " " } else { "" })?;
            write_argument(f, self.parsed, term)?;
        }
        Ok(())
    }
}

impl fmt::Display for NodeDisplay<'_, Pipe> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (parsed, pipe) = (self.parsed, self.node);
        for (index, name) in parsed.variables(pipe.variables).iter().enumerate() {
            f.write_str(if index > 0 { ", " } else { "" })?;
            f.write_str(parsed.text(*name))?;
        }
        if !pipe.variables.is_empty() {
            f.write_str(if pipe.assigns { " = " } else { " := " })?;
        }
        for (index, command) in parsed.commands(pipe.commands).iter().enumerate() {
            f.write_str(if index > 0 { " | " } else { "" })?;
            write!(f, "{}", parsed.shown(command))?;
        }
        Ok(())
    }
}

impl fmt::Display for NodeDisplay<'_, Invocation> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.parsed.literal(self.node.name);
        write!(f, "{{{{template {}", quoted(&lossy(&name)))?;
        if let Some(pipe) = &self.node.pipe {
            write!(f, " {}", self.parsed.shown(pipe))?;
        }
        f.write_str("}}")
    }
}
