//! Errors, and their positions in the expression.

use windlass_template::go;

/// An error compiling or evaluating an expression.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message} ({line}:{column})")]
pub struct Error {
    pub kind: ErrorKind,
    /// The description, without the position.
    pub message: String,
    /// The line in the expression, starting at 1.
    pub line: usize,
    /// The column in characters, starting at 1.
    pub column: usize,
}

/// The cause of an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// The text is not a valid expression.
    Syntax,
    /// The expression is valid in expr-lang, but this evaluator lacks the feature.
    Unsupported,
    /// An operation failed on the given data, such as reading a field of `nil`.
    Evaluation,
    /// A limit on length, depth, steps or memory was exceeded.
    Limit,
}

/// An error before its line and column are known. It is boxed to keep the frames of recursive functions small.
#[derive(Debug)]
pub(crate) struct Fault(Box<Details>);

#[derive(Debug)]
struct Details {
    kind: ErrorKind,
    message: String,
    /// The byte offset in the expression.
    offset: Option<usize>,
}

impl Fault {
    pub(crate) fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self(Box::new(Details { kind, message: message.into(), offset: None }))
    }

    pub(crate) fn syntax(offset: usize, message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Syntax, message).at(offset)
    }

    pub(crate) fn limit(limit: usize, unit: &str) -> Self {
        Self::new(ErrorKind::Limit, format!("the expression exceeds the limit of {limit} {unit}"))
    }

    /// Sets the position, unless an inner operation has set it.
    pub(crate) fn at(mut self, offset: usize) -> Self {
        self.0.offset.get_or_insert(offset);
        self
    }

    pub(crate) fn locate(self, source: &str) -> Error {
        let Details { kind, message, offset } = *self.0;
        let before = source.get(..offset.unwrap_or_default()).unwrap_or_default();
        let column = before.chars().rev().take_while(|next| *next != '\n').count() + 1;
        Error { kind, message, line: before.matches('\n').count() + 1, column }
    }
}

impl From<String> for Fault {
    fn from(message: String) -> Self {
        Self::new(ErrorKind::Evaluation, message)
    }
}

impl From<&str> for Fault {
    fn from(message: &str) -> Self {
        Self::new(ErrorKind::Evaluation, message)
    }
}

impl From<go::Error> for Fault {
    fn from(error: go::Error) -> Self {
        match error {
            go::Error::Template(message) => message.into(),
            go::Error::Limit { name, limit } => Self::limit(limit, name),
        }
    }
}
