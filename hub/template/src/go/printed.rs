//! Records which part of a template's output each action printed, and how the template produced that value.

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use super::{
    text::Text,
    tree::{ParsedSource, Pipe, Term, TermKind, names},
    value::Value,
};

/// The maximum number of calls that are recorded for one value. A loop can add calls to a variable without end.
const CALLS_MAX: usize = 32;

/// The output of one action.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PrintedAction {
    /// The bytes of the template's output that the action printed.
    pub range: Range<usize>,
    /// The watched functions that the action names, directly or in the assignment of dot or one of its variables.
    pub functions: Vec<&'static str>,
    /// The calls of those functions that have a string literal as an argument.
    pub calls: Vec<Arc<WatchedCall>>,
    /// Whether the output is a string that the template itself contains, as in `{{ternary "a" "b" .x}}`.
    pub is_literal: bool,
}

/// A call of a watched function.
#[derive(Debug, PartialEq, Eq)]
pub struct WatchedCall {
    pub function: &'static str,
    /// The written arguments. Each is `None` unless it is a string that the template itself contains.
    pub literals: Vec<Option<String>>,
}

/// The origin of a pipeline's value.
#[derive(Clone, Default)]
pub(super) struct Origin {
    functions: Vec<&'static str>,
    calls: Vec<Arc<WatchedCall>>,
    /// The value, if it equals a string literal of the template.
    literal: Option<Text>,
}

impl Origin {
    fn add_call(&mut self, call: Arc<WatchedCall>) {
        if self.calls.len() < CALLS_MAX && !self.calls.contains(&call) {
            self.calls.push(call);
        }
    }
}

/// The record of the actions of one execution.
pub(super) struct Recorder {
    watched: &'static [&'static [&'static str]],
    variables: BTreeMap<String, Origin>,
    pub(super) dot: Origin,
    pub(super) actions: Vec<PrintedAction>,
}

impl Recorder {
    pub(super) fn new(watched: &'static [&'static [&'static str]]) -> Self {
        Self { watched, variables: BTreeMap::new(), dot: Origin::default(), actions: Vec::new() }
    }

    /// Records an action that has assigned `value` to its variables, or has printed it as `range`.
    pub(super) fn record(&mut self, parsed: &ParsedSource, pipe: &Pipe, value: &Value, range: Range<usize>) {
        let mut origin = Origin::default();
        self.trace_pipe(parsed, pipe, value, &mut origin);
        match parsed.variables(pipe.variables).first() {
            Some(name) => drop(self.variables.insert(parsed.text(*name).to_owned(), origin)),
            None => {
                let is_literal = origin.literal.is_some();
                self.actions.push(PrintedAction {
                    range,
                    functions: origin.functions,
                    calls: origin.calls,
                    is_literal,
                });
            }
        }
    }

    /// Records the pipeline of an `if`, `with` or `template`, and returns the origin of its value. Only a string has
    /// one, because the elements of a collection can have different origins.
    pub(super) fn record_argument(&mut self, parsed: &ParsedSource, pipe: &Pipe, value: &Value) -> Origin {
        let mut origin = Origin::default();
        if matches!(value, Value::Text(_)) {
            self.trace_pipe(parsed, pipe, value, &mut origin);
        }
        for name in parsed.variables(pipe.variables) {
            self.variables.insert(parsed.text(*name).to_owned(), origin.clone());
        }
        origin
    }

    /// Forgets the origin of the variables that an `if`, `with` or `range` declares.
    pub(super) fn forget(&mut self, parsed: &ParsedSource, pipe: &Pipe) {
        for name in parsed.variables(pipe.variables) {
            self.variables.remove(parsed.text(*name));
        }
    }

    fn trace_pipe(&self, parsed: &ParsedSource, pipe: &Pipe, value: &Value, origin: &mut Origin) {
        for command in parsed.commands(pipe.commands) {
            let terms = parsed.terms(command.terms);
            if let [Term { kind: TermKind::Function { name, .. }, .. }, arguments @ ..] = terms {
                if let [called, arguments @ ..] = arguments
                    && parsed.text(*name) == "call"
                    && let TermKind::Field(fields) | TermKind::Variable { fields, .. } = called.kind
                {
                    self.note_call(parsed, names(parsed.bytes(fields)).last().unwrap_or_default(), arguments, origin);
                } else {
                    self.note_call(parsed, parsed.bytes(*name), arguments, origin);
                }
            }
            for term in terms {
                self.trace_term(parsed, term, value, origin);
            }
        }
    }

    fn trace_term(&self, parsed: &ParsedSource, term: &Term, value: &Value, origin: &mut Origin) {
        let if_equal = |literal: &[u8]| match value {
            Value::Text(text) if text.bytes() == literal => Some(text.clone()),
            _ => None,
        };
        match term.kind {
            TermKind::Text(span) if origin.literal.is_none() => origin.literal = if_equal(&parsed.literal(span)),
            TermKind::Function { name, .. } => self.note_function(parsed.bytes(name), origin),
            TermKind::Variable { .. } | TermKind::Dot => {
                let Some(assigned) = self.assigned_origin(parsed, term) else { return };
                for function in &assigned.functions {
                    self.note_function(function.as_bytes(), origin);
                }
                for call in &assigned.calls {
                    origin.add_call(Arc::clone(call));
                }
                if origin.literal.is_none() {
                    origin.literal = assigned.literal.as_ref().and_then(|literal| if_equal(literal.bytes()));
                }
            }
            TermKind::Chain { base, .. } => {
                for term in parsed.terms(base) {
                    self.trace_term(parsed, term, value, origin);
                }
            }
            TermKind::Pipe(pipe) => self.trace_pipe(parsed, &pipe, value, origin),
            TermKind::Text(_) | TermKind::Nil | TermKind::Bool(_) | TermKind::Number(_) | TermKind::Field(_) => {}
        }
    }

    fn assigned_origin(&self, parsed: &ParsedSource, term: &Term) -> Option<&Origin> {
        match term.kind {
            TermKind::Variable { name, .. } => self.variables.get(parsed.text(name)),
            TermKind::Dot => Some(&self.dot),
            _ => None,
        }
    }

    fn find_watched(&self, name: &[u8]) -> Option<&'static str> {
        self.watched.iter().copied().flatten().copied().find(|watched| watched.as_bytes() == name)
    }

    fn note_function(&self, name: &[u8], origin: &mut Origin) {
        if let Some(watched) = self.find_watched(name)
            && !origin.functions.contains(&watched)
        {
            origin.functions.push(watched);
        }
    }

    fn note_call(&self, parsed: &ParsedSource, name: &[u8], arguments: &[Term], origin: &mut Origin) {
        let Some(function) = self.find_watched(name) else { return };
        self.note_function(name, origin);
        let literal = |term: &Term| match term.kind {
            TermKind::Text(span) => String::from_utf8(parsed.literal(span).into_owned()).ok(),
            _ => String::from_utf8(self.assigned_origin(parsed, term)?.literal.as_ref()?.bytes().to_vec()).ok(),
        };
        let literals: Vec<Option<String>> = arguments.iter().map(literal).collect();
        if literals.iter().any(Option::is_some) {
            origin.add_call(Arc::new(WatchedCall { function, literals }));
        }
    }
}
