//! Executes a parsed template like Go's `text/template`. Errors have Go's wording and name the node that was evaluated
//! last.

use super::{
    Error, MissingKey, Templates,
    format::display,
    number::Number,
    printed::{Origin, PrintedAction, Recorder},
    quote::quoted,
    session::Session,
    text::{Text, lossy},
    tree::{
        Arm, Branches, Command, Invocation, ParsedSource, Pipe, Range, Span, Statement, Term, TermKind, Tree, names,
    },
    value::{Element, GoSlice, Map, Value, Width},
};

/// The initial capacity of a template's output buffer, in bytes. It fits most templates, of which charts execute
/// hundreds.
const OUTPUT: usize = 256;
const VARIABLES: usize = 4;

/// Executes one template of a set and returns its output.
pub(super) fn execute(templates: &Templates, tree: &Tree, data: &Value, session: &Session) -> Result<Vec<u8>, Error> {
    run(templates, tree, data, session, None).map(|(output, _)| output)
}

/// Executes one template of a set. Returns its output, and the actions that `recorder` has recorded.
pub(super) fn run(
    templates: &Templates,
    tree: &Tree,
    data: &Value,
    session: &Session,
    recorder: Option<Recorder>,
) -> Result<(Vec<u8>, Vec<PrintedAction>), Error> {
    let dot = Operand::from(data.clone());
    let mut variables = Vec::with_capacity(VARIABLES);
    variables.push(("$", dot.clone()));
    let output = Vec::with_capacity(OUTPUT);
    let mut executor =
        Executor { templates, session, tree, at: CurrentNode::Nothing, variables, base: 0, output, recorder };
    executor.statements(&dot, tree.root)?;
    session.charge_text(executor.output.len())?;
    Ok((executor.output, executor.recorder.map(|recorder| recorder.actions).unwrap_or_default()))
}

/// A template value and whether Go would store it in an `interface {}`, which affects error messages.
#[derive(Clone, Debug)]
pub(super) struct Operand {
    pub(super) value: Value,
    boxed: bool,
}

impl Operand {
    /// Unwraps the value from its interface, as Go does between pipeline stages.
    fn unboxed(self) -> Self {
        match self.value {
            Value::Nil => Self::from(Value::Missing),
            value => Self::from(value),
        }
    }

    /// Wraps an element of a list or map whose declared element type is `element`.
    fn element(value: Value, element: Element) -> Self {
        Self { value, boxed: element == Element::Any }
    }
}

impl From<Value> for Operand {
    fn from(value: Value) -> Self {
        Self { value, boxed: false }
    }
}

/// The syntax node being evaluated, which an execution error reports.
#[derive(Clone, Copy, Debug)]
pub(super) enum CurrentNode<'t> {
    Nothing,
    Pipe(&'t Pipe),
    Term(&'t Term),
    Command(&'t Command),
    Invocation(&'t Invocation),
}

/// The control flow after a statement: go on to the next one, `break` or `continue`.
enum Flow {
    Next,
    Break,
    Continue,
}

pub(super) struct Executor<'t> {
    pub(super) templates: &'t Templates,
    pub(super) session: &'t Session,
    tree: &'t Tree,
    pub(super) at: CurrentNode<'t>,
    /// The variable stack, innermost last. Entries before `base` belong to calling templates.
    variables: Vec<(&'t str, Operand)>,
    base: usize,
    output: Vec<u8>,
    /// The record of the actions so far, if the caller requested it.
    recorder: Option<Recorder>,
}

impl<'t> Executor<'t> {
    /// Returns the source text and node lists of the template being executed.
    pub(super) fn parsed(&self) -> &'t ParsedSource {
        &self.tree.parsed
    }

    /// Returns an execution error at the current node, in Go's format.
    pub(super) fn fail<T>(&self, message: impl AsRef<str>) -> Result<T, Error> {
        let parsed = self.parsed();
        let (position, context) = match self.at {
            CurrentNode::Nothing => (0, String::new()),
            CurrentNode::Pipe(pipe) => (pipe.position as usize, parsed.shown(pipe).to_string()),
            CurrentNode::Term(term) => (term.position as usize, parsed.shown(term).to_string()),
            CurrentNode::Command(command) => {
                let first = parsed.terms(command.terms).first();
                (first.map_or(0, |first| first.position as usize), parsed.shown(command).to_string())
            }
            CurrentNode::Invocation(invocation) => (invocation.name.start(), parsed.shown(invocation).to_string()),
        };
        let location = self.tree.location(position);
        let name = quoted(&self.tree.name);
        Err(Error::Template(format!("template: {location}: executing {name} at <{context}>: {}", message.as_ref())))
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.session.check_size(self.output.len().saturating_add(bytes.len()))?;
        self.output.extend_from_slice(bytes);
        Ok(())
    }

    fn statements(&mut self, dot: &Operand, statements: Span) -> Result<Flow, Error> {
        self.session.enter()?;
        let mut flow = Flow::Next;
        for statement in self.parsed().statements(statements) {
            flow = self.statement(dot, statement)?;
            if !matches!(flow, Flow::Next) {
                break;
            }
        }
        self.session.leave();
        Ok(flow)
    }

    fn statement(&mut self, dot: &Operand, statement: &'t Statement) -> Result<Flow, Error> {
        self.session.charge_steps(1)?;
        match statement {
            Statement::Text(text) => self.write(self.parsed().bytes(*text))?,
            Statement::Action(pipe) => {
                let value = self.pipeline(dot, pipe)?.value;
                let start = self.output.len();
                if pipe.variables.is_empty() {
                    self.print(&value)?;
                }
                if let Some(recorder) = &mut self.recorder {
                    recorder.record(&self.tree.parsed, pipe, &value, start..self.output.len());
                }
            }
            Statement::If(branches) => return self.branches(dot, branches, false),
            Statement::With(branches) => return self.branches(dot, branches, true),
            Statement::Range(range) => return self.range(dot, range),
            Statement::Template(invocation) => self.invoke(dot, invocation)?,
            Statement::Break => return Ok(Flow::Break),
            Statement::Continue => return Ok(Flow::Continue),
        }
        Ok(Flow::Next)
    }

    fn forget_origins(&mut self, pipe: &Pipe) {
        if let Some(recorder) = &mut self.recorder {
            recorder.forget(&self.tree.parsed, pipe);
        }
    }

    fn record_argument(&mut self, pipe: &Pipe, value: &Value) -> Option<Origin> {
        Some(self.recorder.as_mut()?.record_argument(&self.tree.parsed, pipe, value))
    }

    /// Executes statements with a new dot. `None` is a dot whose origin is unknown.
    fn statements_with(&mut self, dot: &Operand, origin: Option<Origin>, statements: Span) -> Result<Flow, Error> {
        let Some(recorder) = &mut self.recorder else { return self.statements(dot, statements) };
        let outer = std::mem::replace(&mut recorder.dot, origin.unwrap_or_default());
        let flow = self.statements(dot, statements);
        if let Some(recorder) = &mut self.recorder {
            recorder.dot = outer;
        }
        flow
    }

    fn print(&mut self, value: &Value) -> Result<(), Error> {
        match value {
            Value::Missing | Value::Nil => self.write(b"<no value>"),
            Value::Text(text) => self.write(text.bytes()),
            Value::Object(object) if object.function().is_some() => {
                self.fail("can't print a function: run it with call")
            }
            value => self.write(&display(value, self.session)?),
        }
    }

    fn branches(&mut self, dot: &Operand, branches: &'t Branches, with: bool) -> Result<Flow, Error> {
        let mark = self.variables.len();
        for Arm { pipe, body } in self.parsed().arms(branches.arms) {
            let value = self.pipeline(dot, pipe)?;
            if value.value.is_true() {
                let origin = self.record_argument(pipe, &value.value);
                let flow = if with { self.statements_with(&value, origin, *body) } else { self.statements(dot, *body) };
                self.forget_origins(pipe);
                self.variables.truncate(mark);
                return flow;
            }
            self.forget_origins(pipe);
        }
        let flow = self.statements(dot, branches.otherwise)?;
        self.variables.truncate(mark);
        Ok(flow)
    }

    fn range(&mut self, dot: &Operand, range: &'t Range) -> Result<Flow, Error> {
        let mark = self.variables.len();
        let over = self.pipeline(dot, &range.pipe)?.value.plain();
        self.forget_origins(&range.pipe);
        let empty = match &over {
            Value::Int(count, width) => {
                if self.parsed().variables(range.pipe.variables).len() > 1 {
                    return self.fail(format!("can't use {count} to iterate over more than one variable"));
                }
                let elements = (0..*count).map(|index| (Value::Missing, Value::Int(index, *width).into()));
                self.iterate(range, elements)?
            }
            Value::List(list) => {
                let boxed = |value: &Value| Operand::element(value.clone(), list.element());
                let elements = list.items().iter().enumerate();
                self.iterate(range, elements.map(|(index, value)| (Value::int(index), boxed(value))))?
            }
            Value::Map(map) => {
                // Copy the entries, because the loop body may modify the map.
                let entries: Vec<(Text, Value)> =
                    map.entries().iter().map(|(key, value)| (key.clone(), value.clone())).collect();
                self.session.charge_steps(entries.len())?;
                let boxed = |value| Operand::element(value, map.element());
                self.iterate(range, entries.into_iter().map(|(key, value)| (Value::Text(key), boxed(value))))?
            }
            Value::Missing | Value::Nil => true,
            other => {
                let text = display(other, self.session)?;
                return self.fail(format!("range can't iterate over {}", lossy(&text)));
            }
        };
        let flow = if empty { self.statements(dot, range.otherwise)? } else { Flow::Next };
        self.variables.truncate(mark);
        // In Go, a `break` in the `else` of a range ends that `else` and not the range around it.
        Ok(if matches!(flow, Flow::Break) { Flow::Next } else { flow })
    }

    /// Executes the `range` body for each element. Returns `true` if there were no elements.
    fn iterate(&mut self, range: &'t Range, elements: impl Iterator<Item = (Value, Operand)>) -> Result<bool, Error> {
        let mark = self.variables.len();
        let parsed = self.parsed();
        let names = parsed.variables(range.pipe.variables);
        let mut empty = true;
        for (index, element) in elements {
            empty = false;
            self.session.charge_steps(1)?;
            match names {
                [] => {}
                [name] => self.set_element(range, parsed.text(*name), 1, element.clone())?,
                [first, second, ..] => {
                    self.set_element(range, parsed.text(*first), 2, index.into())?;
                    self.set_element(range, parsed.text(*second), 1, element.clone())?;
                }
            }
            let flow = self.statements_with(&element, None, range.body)?;
            self.variables.truncate(mark);
            if matches!(flow, Flow::Break) {
                break;
            }
        }
        Ok(empty)
    }

    /// Sets a `range` loop variable. A newly declared variable is located by `place`, its distance from the top of the
    /// stack.
    fn set_element(&mut self, range: &'t Range, name: &'t str, place: usize, value: Operand) -> Result<(), Error> {
        if range.pipe.assigns {
            return self.assign(name, value);
        }
        let index = self.variables.len().checked_sub(place);
        if let Some((_, variable)) = index.and_then(|index| self.variables.get_mut(index)) {
            *variable = value;
        }
        Ok(())
    }

    fn assign(&mut self, name: &str, value: Operand) -> Result<(), Error> {
        match self.variables.iter_mut().skip(self.base).rev().find(|(known, _)| *known == name) {
            Some((_, variable)) => {
                *variable = value;
                Ok(())
            }
            None => self.fail(format!("undefined variable: {name}")),
        }
    }

    fn invoke(&mut self, dot: &Operand, invocation: &'t Invocation) -> Result<(), Error> {
        self.at = CurrentNode::Invocation(invocation);
        let name = self.parsed().literal(invocation.name);
        let name = lossy(&name);
        let Some(tree) = self.templates.tree(&name) else {
            return self.fail(format!("template {} not defined", quoted(&name)));
        };
        let data = match &invocation.pipe {
            Some(pipe) => self.pipeline(dot, pipe)?,
            None => Value::Missing.into(),
        };
        let origin = invocation.pipe.as_ref().and_then(|pipe| self.record_argument(pipe, &data.value));
        let outer = (std::mem::replace(&mut self.tree, tree), self.base);
        self.base = self.variables.len();
        self.variables.push(("$", data.clone()));
        self.statements_with(&data, origin, tree.root)?;
        self.variables.truncate(self.base);
        (self.tree, self.base) = outer;
        Ok(())
    }

    pub(super) fn pipeline(&mut self, dot: &Operand, pipe: &'t Pipe) -> Result<Operand, Error> {
        self.session.enter()?;
        self.at = CurrentNode::Pipe(pipe);
        let parsed = self.parsed();
        let mut last = None;
        for command in parsed.commands(pipe.commands) {
            last = Some(self.command(dot, command, last)?.unboxed());
        }
        let value = last.unwrap_or_else(|| Value::Missing.into());
        for name in parsed.variables(pipe.variables) {
            let name = parsed.text(*name);
            if pipe.assigns {
                self.assign(name, value.clone())?;
            } else {
                self.variables.push((name, value.clone()));
            }
        }
        self.session.leave();
        Ok(value)
    }

    fn command(&mut self, dot: &Operand, command: &'t Command, last: Option<Operand>) -> Result<Operand, Error> {
        let Some((first, arguments)) = self.parsed().terms(command.terms).split_first() else {
            return self.fail("empty command");
        };
        match &first.kind {
            TermKind::Field(_) | TermKind::Variable { .. } | TermKind::Chain { .. } => {
                return self.fields(dot, first, arguments, last);
            }
            TermKind::Function { name, function } => {
                self.at = CurrentNode::Term(first);
                return self.function(dot, CurrentNode::Command(command), (*name, *function), arguments, last);
            }
            TermKind::Pipe(pipe) => {
                self.not_a_function(first, arguments, last.as_ref())?;
                return self.pipeline(dot, pipe);
            }
            _ => {}
        }
        self.at = CurrentNode::Term(first);
        self.not_a_function(first, arguments, last.as_ref())?;
        match &first.kind {
            TermKind::Dot => Ok(dot.clone()),
            TermKind::Nil => self.fail("nil is not a command"),
            _ => Ok(self.constant(first)?.into()),
        }
    }

    fn not_a_function(&self, term: &Term, arguments: &[Term], last: Option<&Operand>) -> Result<(), Error> {
        if arguments.is_empty() && last.is_none() {
            return Ok(());
        }
        self.fail(format!("can't give argument to non-function {}", self.parsed().shown(term)))
    }

    /// Evaluates a literal whose type is not constrained by a parameter.
    pub(super) fn constant(&self, term: &Term) -> Result<Value, Error> {
        match &term.kind {
            TermKind::Bool(value) => Ok(Value::Bool(*value)),
            TermKind::Text(text) => Ok(Value::Text(self.parsed().literal(*text).as_ref().into())),
            TermKind::Number(number) => self.ideal(&self.number(*number)?),
            _ => self.not_evaluated(term),
        }
    }

    fn not_evaluated<T>(&self, term: &Term) -> Result<T, Error> {
        self.fail(format!("can't evaluate command {}", quoted(&self.parsed().shown(term).to_string())))
    }

    pub(super) fn number(&self, literal: Span) -> Result<Number<'t>, Error> {
        Number::read(self.parsed().text(literal)).or_else(|message| self.fail(message))
    }

    fn ideal(&self, number: &Number<'_>) -> Result<Value, Error> {
        if number.is_float() {
            return Ok(Value::Float(number.float));
        }
        match number.int {
            Some(int) => Ok(Value::Int(int, Width::Int)),
            None => self.fail(format!("{} overflows int", number.literal)),
        }
    }

    /// Evaluates a field chain on dot, on a variable or on a pipeline, or a plain variable. The last field may be a
    /// method.
    pub(super) fn fields(
        &mut self,
        dot: &Operand,
        term: &'t Term,
        arguments: &'t [Term],
        last: Option<Operand>,
    ) -> Result<Operand, Error> {
        self.at = CurrentNode::Term(term);
        let parsed = self.parsed();
        let start;
        let (mut receiver, fields) = match &term.kind {
            TermKind::Field(fields) => (dot, fields),
            TermKind::Variable { name, fields } => {
                let name = parsed.text(*name);
                let mut variables = self.variables.iter().skip(self.base).rev();
                let Some((_, value)) = variables.find(|(known, _)| *known == name) else {
                    return self.fail(format!("undefined variable: {name}"));
                };
                if fields.is_empty() {
                    self.not_a_function(term, arguments, last.as_ref())?;
                    return Ok(value.clone());
                }
                start = value.clone();
                (&start, fields)
            }
            TermKind::Chain { base, fields } => {
                let Some(base) = parsed.terms(*base).first() else { return self.not_evaluated(term) };
                start = self.base(dot, base)?;
                (&start, fields)
            }
            _ => return self.not_evaluated(term),
        };
        let mut inner;
        let mut names = names(parsed.bytes(*fields)).peekable();
        while let Some(name) = names.next() {
            if names.peek().is_none() {
                return self.field(dot, name, term, arguments, last, receiver);
            }
            inner = self.field(dot, name, term, &[], None, receiver)?;
            receiver = &inner;
        }
        Ok(receiver.clone())
    }

    /// Evaluates the term that a field chain starts from.
    fn base(&mut self, dot: &Operand, term: &'t Term) -> Result<Operand, Error> {
        self.at = CurrentNode::Term(term);
        match &term.kind {
            TermKind::Pipe(pipe) => self.pipeline(dot, pipe),
            TermKind::Function { name, function } => {
                self.function(dot, CurrentNode::Term(term), (*name, *function), &[], None)
            }
            _ => self.constant(term).map(Operand::from),
        }
    }

    fn field(
        &mut self,
        dot: &Operand,
        name: &[u8],
        term: &'t Term,
        arguments: &'t [Term],
        last: Option<Operand>,
        receiver: &Operand,
    ) -> Result<Operand, Error> {
        let has_arguments = !arguments.is_empty() || last.is_some();
        if let Value::Map(map) = &receiver.value {
            if let Some(named) = map.type_with_methods()
                && named.methods.iter().any(|method| method.as_bytes() == name)
            {
                let object = Operand::from(Value::Object((named.receiver)(map.clone())));
                return self.field(dot, name, term, arguments, last, &object);
            }
            return self.entry(map, name, has_arguments);
        }
        let field = lossy(name);
        match &receiver.value {
            Value::Missing if self.templates.missing == MissingKey::Error => {
                return self.fail(format!("nil data; no entry for key {}", quoted(&field)));
            }
            Value::Missing => return Ok(Value::Missing.into()),
            Value::Nil => return self.fail(format!("nil pointer evaluating interface {{}}.{field}")),
            Value::Object(object) => {
                if let Some(signature) = object.method(&field) {
                    return self.method(dot, term, (object, &field, signature), arguments, last);
                }
                if let Value::Map(map) = object.plain() {
                    if !object.is_struct() {
                        return self.entry(&map, name, has_arguments);
                    }
                    if let Some(value) = map.get(name) {
                        if has_arguments {
                            return self.fail(format!("{field} has arguments but cannot be invoked as function"));
                        }
                        return Ok(value.into());
                    }
                }
            }
            _ => {}
        }
        let held = if receiver.boxed { "interface {}".into() } else { receiver.value.type_name() };
        self.fail(format!("can't evaluate field {field} in type {held}"))
    }

    fn entry(&self, map: &Map, name: &[u8], has_arguments: bool) -> Result<Operand, Error> {
        if has_arguments {
            return self.fail(format!("{} is not a method but has arguments", lossy(name)));
        }
        if let Some(value) = map.get(name) {
            return Ok(Operand::element(value, map.element()));
        }
        match self.templates.missing {
            MissingKey::Default => Ok(Value::Missing.into()),
            MissingKey::Zero => Ok(Operand::element(zero(map.element()), map.element())),
            MissingKey::Error => self.fail(format!("map has no entry for key {}", quoted(&lossy(name)))),
        }
    }
}

/// Returns Go's zero value for the element type, which is the result for a missing map key.
pub(super) fn zero(element: Element) -> Value {
    match element {
        Element::Any => Value::Nil,
        Element::Text => "".into(),
        Element::Int => Value::int(0),
        Element::List => Value::List(GoSlice::new(Vec::new(), Element::Any)),
        Element::Bytes => Value::bytes(&[]),
    }
}
