//! Records which part of a template's output each action printed, and how the template produced that value.

use std::{collections::BTreeMap, ops::Range};

use super::{
    text::Text,
    tree::{ParsedSource, Pipe, Term, TermKind, names},
    value::Value,
};

/// The output of one action.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PrintedAction {
    /// The bytes of the template's output that the action printed.
    pub range: Range<usize>,
    /// The watched functions that the action names, directly or in the assignment of one of its variables.
    pub functions: Vec<&'static str>,
    /// Whether the output is a string that the template itself contains, as in `{{ternary "a" "b" .x}}`.
    pub is_literal: bool,
}

/// The origin of a pipeline's value.
#[derive(Default)]
struct Origin {
    functions: Vec<&'static str>,
    /// The value, if it equals a string literal of the template.
    literal: Option<Text>,
}

/// The record of the actions of one execution.
pub(super) struct Recorder {
    watched: &'static [&'static [&'static str]],
    variables: BTreeMap<String, Origin>,
    pub(super) actions: Vec<PrintedAction>,
}

impl Recorder {
    pub(super) const fn new(watched: &'static [&'static [&'static str]]) -> Self {
        Self { watched, variables: BTreeMap::new(), actions: Vec::new() }
    }

    /// Records an action that has assigned `value` to its variables, or has printed it as `range`.
    pub(super) fn record(&mut self, parsed: &ParsedSource, pipe: &Pipe, value: &Value, range: Range<usize>) {
        let mut origin = Origin::default();
        self.trace_pipe(parsed, pipe, value, &mut origin);
        match parsed.variables(pipe.variables).first() {
            Some(name) => drop(self.variables.insert(parsed.text(*name).to_owned(), origin)),
            None => {
                let is_literal = origin.literal.is_some();
                self.actions.push(PrintedAction { range, functions: origin.functions, is_literal });
            }
        }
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
            if let [Term { kind: TermKind::Function { name, .. }, .. }, called, ..] = terms
                && parsed.text(*name) == "call"
                && let TermKind::Field(fields) | TermKind::Variable { fields, .. } = called.kind
            {
                self.note_function(names(parsed.bytes(fields)).last().unwrap_or_default(), origin);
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
            TermKind::Variable { name, .. } => {
                let Some(assigned) = self.variables.get(parsed.text(name)) else { return };
                for function in &assigned.functions {
                    self.note_function(function.as_bytes(), origin);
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
            TermKind::Text(_)
            | TermKind::Dot
            | TermKind::Nil
            | TermKind::Bool(_)
            | TermKind::Number(_)
            | TermKind::Field(_) => {}
        }
    }

    fn note_function(&self, name: &[u8], origin: &mut Origin) {
        if let Some(watched) = self.watched.iter().copied().flatten().find(|watched| watched.as_bytes() == name)
            && !origin.functions.contains(watched)
        {
            origin.functions.push(watched);
        }
    }
}
