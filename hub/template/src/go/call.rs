//! Calls template functions and methods, checking the number and types of arguments with Go's error messages.

use std::rc::Rc;

use super::{
    Error, Templates,
    execute::{CurrentNode, Executor, Operand},
    format,
    function::{Action, Arguments, Signature, Type},
    printf::printf,
    quote::quoted,
    session::Session,
    text::Text,
    tree::{Span, Term, TermKind},
    value::{Element, GoSlice, Map, NESTING_MAX, Object, Value, Width, too_deep},
};

/// The context passed to a template function in addition to its arguments.
#[derive(Clone, Copy, Debug)]
pub struct Call<'c> {
    /// The limits, current time and random source of this rendering.
    pub session: &'c Session,
    /// The template set that the calling template belongs to.
    pub templates: &'c Templates,
}

impl Call<'_> {
    /// Executes the template `name` and returns its output, like Helm's `include`.
    ///
    /// # Errors
    /// Fails like [`Templates::execute`].
    pub fn include(&self, name: &str, data: &Value) -> Result<Text, Error> {
        self.templates.execute(name, data, self.session)
    }

    /// Formats `values` like Go's `fmt.Sprint`.
    ///
    /// # Errors
    /// Returns [`Error::Limit`] if the output is too long or a value is nested too deeply.
    pub fn print(&self, values: &[Value]) -> Result<Vec<u8>, Error> {
        format::print(values, self.session)
    }

    /// Formats `values` like Go's `fmt.Sprintf`.
    ///
    /// # Errors
    /// Fails like [`Self::print`].
    pub fn format(&self, format: &str, values: &[Value]) -> Result<Vec<u8>, Error> {
        printf(format.as_bytes(), values, self.session)
    }
}

/// Implements the built-in `call`, whose first argument is the function. `callee` is that argument's source text.
fn call_value(call: &Call<'_>, callee: &str, arguments: Arguments<'_>) -> Result<Value, Error> {
    let (function, given) = (arguments.at(0), arguments.from(1));
    let found =
        if let Value::Object(object) = function { object.function().map(|found| (object, found)) } else { None };
    let Some((object, signature)) = found else {
        if function.is_nil() {
            return Err("call of nil".into());
        }
        return Err(format!("non-function {callee} of type {}", function.type_name()).into());
    };
    let (count, wanted) = (given.len(), signature.fixed.len());
    if count < wanted || (count > wanted && signature.rest.is_none()) {
        return Err(format!("wrong number of args for {callee}: got {count} want {wanted}").into());
    }
    for (index, value) in given.iter().enumerate() {
        let declared = signature.at(index).unwrap_or(Type::Any);
        if declared.accepts(value) {
            continue;
        }
        let problem = if value.is_nil() {
            "is nil; should be of type".into()
        } else {
            format!("has type {}; should be", value.type_name())
        };
        return Err(format!("arg {index}: value {problem} {}", declared.name()).into());
    }
    object.call("", call, Arguments(given))
}

impl<'t> Executor<'t> {
    fn call_context(&self) -> Call<'t> {
        Call { session: self.session, templates: self.templates }
    }

    /// Calls a template function. If the function itself fails, the error points to `node`.
    pub(super) fn function(
        &mut self,
        dot: &Operand,
        node: CurrentNode<'t>,
        (name, function): (Span, Span),
        arguments: &'t [Term],
        last: Option<Operand>,
    ) -> Result<Operand, Error> {
        self.session.charge_steps(1)?;
        let parsed = self.parsed();
        let name = parsed.text(name);
        let Some(function) = parsed.function(function) else {
            return self.fail(format!("{} is not a defined function", quoted(name)));
        };
        self.check_count(name, &function.signature, arguments.len(), last.is_some())?;
        let body = match &function.action {
            Action::Or(wanted) => return self.short_circuit(dot, *wanted, arguments, last),
            Action::Call => {
                let callee = arguments.first().map(|callee| parsed.shown(callee).to_string());
                let callee = callee.unwrap_or_else(|| "<reflect.Value>".to_owned());
                let values = self.arguments(dot, &function.signature, arguments, last)?;
                let result = call_value(&self.call_context(), &callee, Arguments(&values));
                return self.returned(node, name, result);
            }
            Action::Run(body) => body,
        };
        let values = self.arguments(dot, &function.signature, arguments, last)?;
        let mut result = body(&self.call_context(), Arguments(&values));
        self.session.end_draw(name, result.as_mut().ok());
        self.returned(node, name, result)
    }

    pub(super) fn method(
        &mut self,
        dot: &Operand,
        term: &'t Term,
        (object, name, signature): (&Rc<dyn Object>, &str, Signature),
        arguments: &'t [Term],
        last: Option<Operand>,
    ) -> Result<Operand, Error> {
        self.session.charge_steps(1)?;
        self.check_count(name, &signature, arguments.len(), last.is_some())?;
        let values = self.arguments(dot, &signature, arguments, last)?;
        let result = object.call(name, &self.call_context(), Arguments(&values));
        self.returned(CurrentNode::Term(term), name, result)
    }

    fn returned(&mut self, node: CurrentNode<'t>, name: &str, result: Result<Value, Error>) -> Result<Operand, Error> {
        match result {
            Ok(value) if value.depth() as usize > NESTING_MAX => Err(too_deep()),
            Ok(value) => Ok(value.into()),
            Err(Error::Template(message)) => {
                self.at = node;
                self.fail(format!("error calling {name}: {message}"))
            }
            Err(limit) => Err(limit),
        }
    }

    fn check_count(&self, name: &str, signature: &Signature, given: usize, last: bool) -> Result<(), Error> {
        let count = given + usize::from(last);
        let fixed = signature.fixed.len();
        if signature.rest.is_some() {
            if count < fixed {
                return self.fail(format!("wrong number of args for {name}: want at least {fixed} got {given}"));
            }
        } else if count != fixed {
            return self.fail(format!("wrong number of args for {name}: want {fixed} got {count}"));
        }
        Ok(())
    }

    /// Evaluates `and` or `or`. Returns the first argument whose truth value is `wanted`, or else the last argument.
    fn short_circuit(
        &mut self,
        dot: &Operand,
        wanted: bool,
        arguments: &'t [Term],
        last: Option<Operand>,
    ) -> Result<Operand, Error> {
        let mut value = Value::Missing;
        for argument in arguments {
            value = self.argument(dot, Type::Reflected, argument)?;
            if value.is_true() == wanted {
                return Ok(value.into());
            }
        }
        Ok(last.unwrap_or_else(|| value.into()))
    }

    fn arguments(
        &mut self,
        dot: &Operand,
        signature: &Signature,
        arguments: &'t [Term],
        last: Option<Operand>,
    ) -> Result<Vec<Value>, Error> {
        let mut values = Vec::with_capacity(arguments.len() + 1);
        for (index, argument) in arguments.iter().enumerate() {
            let declared = signature.at(index).unwrap_or(Type::Any);
            values.push(self.argument(dot, declared, argument)?);
        }
        if let Some(last) = last {
            let declared = signature.at(arguments.len()).unwrap_or(Type::Any);
            values.push(self.validate(last, declared)?);
        }
        Ok(values)
    }

    fn argument(&mut self, dot: &Operand, declared: Type, term: &'t Term) -> Result<Value, Error> {
        self.at = CurrentNode::Term(term);
        let value = match &term.kind {
            TermKind::Dot => dot.clone(),
            TermKind::Nil => {
                return match declared {
                    Type::Any => Ok(Value::Nil),
                    Type::List => Ok(Value::List(GoSlice::none(Element::Any))),
                    Type::Map => Ok(Value::Map(Map::none(Element::Any))),
                    Type::Reflected => Ok(Value::Missing),
                    _ => self.fail(format!("cannot assign nil to {}", declared.name())),
                };
            }
            TermKind::Field(_) | TermKind::Variable { .. } | TermKind::Chain { .. } => {
                self.fields(dot, term, &[], None)?
            }
            TermKind::Pipe(pipe) => self.pipeline(dot, pipe)?,
            TermKind::Function { name, function } => {
                self.function(dot, CurrentNode::Term(term), (*name, *function), &[], None)?
            }
            TermKind::Bool(_) | TermKind::Number(_) | TermKind::Text(_) => return self.literal(declared, term),
        };
        self.validate(value, declared)
    }

    /// Converts a literal argument to the parameter's `declared` type.
    fn literal(&self, declared: Type, term: &Term) -> Result<Value, Error> {
        let shown = || self.parsed().shown(term);
        let expected = match (declared, &term.kind) {
            (Type::Any | Type::Reflected, _) | (Type::Bool, TermKind::Bool(_)) | (Type::Text, TermKind::Text(_)) => {
                return self.constant(term);
            }
            (Type::DURATION, TermKind::Number(number)) => match self.number(*number)?.int {
                Some(nanoseconds) => return Ok(nanoseconds.into()),
                None => "integer",
            },
            (Type::Int | Type::Uint32 | Type::Float, TermKind::Number(number)) => {
                let number = self.number(*number)?;
                match (declared, number.int, number.unsigned) {
                    (Type::Int, Some(int), _) => return Ok(Value::Int(int, Width::Int)),
                    (Type::Uint32, _, Some(unsigned)) => {
                        // Go truncates values that do not fit.
                        let low = unsigned & u64::from(u32::MAX);
                        return Ok(Value::Int(i64::try_from(low).unwrap_or_default(), Width::Int64));
                    }
                    (Type::Float, ..) => return Ok(Value::Float(number.float)),
                    (Type::Int, ..) => "integer",
                    _ => "unsigned integer",
                }
            }
            (Type::Bool, _) => "bool",
            (Type::Text, _) => "string",
            (Type::Int, _) => "integer",
            (Type::Uint32, _) => "unsigned integer",
            (Type::Float, _) => "float",
            (Type::List | Type::Map | Type::Named(_), _) => {
                return self.fail(format!("can't handle {} for arg of type {}", shown(), declared.name()));
            }
        };
        self.fail(format!("expected {expected}; found {}", shown()))
    }

    /// Checks that an argument is assignable to the parameter's `declared` type, and converts it if necessary.
    fn validate(&self, held: Operand, declared: Type) -> Result<Value, Error> {
        let value = held.value;
        let fits = match (declared, &value) {
            (Type::Reflected, _) => true,
            (Type::Any, Value::Missing) => return Ok(Value::Nil),
            (Type::List, Value::Missing) => return Ok(Value::List(GoSlice::none(Element::Any))),
            (Type::Map, Value::Missing) => return Ok(Value::Map(Map::none(Element::Any))),
            (_, Value::Missing) => return self.fail(format!("invalid value; expected {}", declared.name())),
            (Type::Any, _)
            | (Type::Bool, Value::Bool(_))
            | (Type::Int, Value::Int(_, Width::Int))
            | (Type::Float, Value::Float(_))
            | (Type::Text, Value::Text(_)) => true,
            (Type::List, Value::List(list)) => list.element() == Element::Any,
            (Type::Map, Value::Map(map)) if map.type_with_methods().is_some() => {
                return Ok(Value::Map(map.clone().with_type(None)));
            }
            (Type::Map, Value::Map(map)) => map.element() == Element::Any,
            (Type::Named(name), Value::Object(object)) => object.type_name() == name,
            // A named map or slice type is assignable to its underlying type.
            (Type::List | Type::Map, Value::Object(object)) if !object.is_struct() => {
                return self.validate(object.plain().into(), declared);
            }
            _ => false,
        };
        if fits {
            return Ok(value);
        }
        self.fail(format!("wrong type for value; expected {}; got {}", declared.name(), value.type_name()))
    }
}
