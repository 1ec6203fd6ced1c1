//! Walks the syntax tree. The built-in functions that take a predicate are in [`loops`].

mod loops;

use std::collections::BTreeMap;

use windlass_template::{go, notification};

use crate::{
    budget::Budget,
    builtins,
    error::Fault,
    members, operators,
    tree::{Node, NodeKind, Operator, Pointer},
    value::{Input, Str, Value},
};

/// The state of one evaluation.
pub(crate) struct Evaluator<'a> {
    variables: &'a [(&'a str, Input<'a>)],
    budget: &'a Budget,
    /// The values of the `let` variables in scope, outermost first.
    locals: Vec<Value<'a>>,
    /// The current iteration of the innermost predicate.
    iteration: Iteration<'a>,
    /// The variables `time` and `strings`, which are built on first use.
    time: Option<go::Value>,
    strings: Option<go::Value>,
}

/// The values that `#`, `#index` and `#acc` refer to.
struct Iteration<'a> {
    element: Value<'a>,
    index: usize,
    accumulator: Value<'a>,
}

impl<'a> Evaluator<'a> {
    pub(crate) fn new(variables: &'a [(&'a str, Input<'a>)], budget: &'a Budget) -> Self {
        let iteration = Iteration { element: Value::Nil, index: 0, accumulator: Value::Nil };
        Self { variables, budget, locals: Vec::new(), iteration, time: None, strings: None }
    }

    pub(crate) fn evaluate(&mut self, node: &'a Node) -> Result<Value<'a>, Fault> {
        self.budget.charge_steps(1).and_then(|()| self.dispatch(node)).map_err(|fault| fault.at(node.offset))
    }

    fn dispatch(&mut self, node: &'a Node) -> Result<Value<'a>, Fault> {
        let budget = self.budget;
        match &*node.kind {
            NodeKind::Nil => Ok(Value::Nil),
            NodeKind::Bool(value) => Ok(Value::Bool(*value)),
            NodeKind::Int(number) => Ok(Value::Int(*number)),
            NodeKind::Float(number) => Ok(Value::Float(*number)),
            NodeKind::String(text) => Ok(Value::String(Str::Borrowed(text))),
            NodeKind::List(items) => Value::try_list(items.iter().map(|item| self.evaluate(item)), budget),
            NodeKind::Map(pairs) => self.map(pairs),
            NodeKind::Variable(name) => self.variable(name),
            NodeKind::Local(position) => Ok(self.locals.get(*position).cloned().unwrap_or(Value::Nil)),
            NodeKind::Pointer(Pointer::Element) => Ok(self.iteration.element.clone()),
            NodeKind::Pointer(Pointer::Index) => Ok(Value::count(self.iteration.index)),
            NodeKind::Pointer(Pointer::Accumulator) => Ok(self.iteration.accumulator.clone()),
            NodeKind::Not(operand) => self.evaluate(operand).and_then(|value| Ok(Value::Bool(!value.as_bool()?))),
            NodeKind::Negate(operand) => self.evaluate(operand).and_then(|value| match value {
                Value::Int(number) => Ok(Value::Int(number.wrapping_neg())),
                other => Ok(Value::Float(-other.as_float()?)),
            }),
            NodeKind::Binary(operator, left, right) => self.binary(*operator, left, right),
            NodeKind::Comparisons(first, rest) => self.comparisons(first, rest),
            NodeKind::Conditional { condition, then, otherwise } => {
                self.conditional(condition, then.as_ref(), otherwise)
            }
            NodeKind::Let { value, body } => self.declare(value, body),
            NodeKind::Sequence(nodes) => nodes.iter().try_fold(Value::Nil, |_, node| self.evaluate(node)),
            NodeKind::Member { .. } | NodeKind::Call { .. } => self.link(node).map(|value| value.unwrap_or(Value::Nil)),
            NodeKind::Chain(inner) => self.evaluate(inner),
            NodeKind::Slice { object, from, to } => self.slice(object, from.as_ref(), to.as_ref()),
            NodeKind::Builtin(index, arguments) => {
                self.evaluate_all(arguments).and_then(|arguments| builtins::call(*index, &arguments, budget))
            }
            NodeKind::Loop { kind, list, body, extra } => self.run_loop(*kind, list, body.as_ref(), extra.as_ref()),
        }
    }

    fn evaluate_all(&mut self, nodes: &'a [Node]) -> Result<Vec<Value<'a>>, Fault> {
        nodes.iter().map(|node| self.evaluate(node)).collect()
    }

    fn variable(&mut self, name: &str) -> Result<Value<'a>, Fault> {
        let value = match (self.variables.iter().rfind(|(known, _)| *known == name), name) {
            (Some((_, Input::Json(json))), _) => return Ok(Value::from_json(json)),
            (Some((_, Input::Go(value))), _) => value,
            (None, "time") => &*self.time.get_or_insert_with(notification::time_namespace),
            (None, "strings") => &*self.strings.get_or_insert_with(notification::strings_namespace),
            (None, _) => return Ok(Value::Nil),
        };
        Value::from_go(value, self.budget)
    }

    fn map(&mut self, pairs: &'a [(Node, Node)]) -> Result<Value<'a>, Fault> {
        let mut entries = BTreeMap::new();
        for (key, value) in pairs {
            let (key, value) = (self.evaluate(key)?.as_string()?.clone(), self.evaluate(value)?);
            // As in expr-lang, the first of two equal keys wins.
            entries.entry(key).or_insert(value);
        }
        Value::map(entries, self.budget)
    }

    fn declare(&mut self, value: &'a Node, body: &'a Node) -> Result<Value<'a>, Fault> {
        let value = self.evaluate(value)?;
        self.locals.push(value);
        let result = self.evaluate(body);
        self.locals.pop();
        result
    }

    fn conditional(
        &mut self,
        condition: &'a Node,
        then: Option<&'a Node>,
        otherwise: &'a Node,
    ) -> Result<Value<'a>, Fault> {
        match (self.evaluate(condition)?.as_bool()?, then) {
            (true, Some(then)) => self.evaluate(then),
            (true, None) => Ok(Value::Bool(true)),
            (false, _) => self.evaluate(otherwise),
        }
    }

    fn binary(&mut self, operator: Operator, left: &'a Node, right: &'a Node) -> Result<Value<'a>, Fault> {
        let mut left = self.evaluate(left)?;
        let is_decided = match operator {
            Operator::Or => left.as_bool()?,
            Operator::And => !left.as_bool()?,
            Operator::Coalesce => !matches!(left, Value::Nil),
            _ => {
                // expr-lang turns a list of string literals into a map, and so accepts only a map key on the left.
                if operator == Operator::In && is_string_list(right) && !matches!(left, Value::String(_)) {
                    left = Value::string(members::key(&left)?, self.budget)?;
                }
                return operators::apply(operator, &left, &self.evaluate(right)?, self.budget);
            }
        };
        if is_decided { Ok(left) } else { self.evaluate(right) }
    }

    fn comparisons(&mut self, first: &'a Node, rest: &'a [(Operator, usize, Node)]) -> Result<Value<'a>, Fault> {
        let mut left = self.evaluate(first)?;
        for (operator, offset, right) in rest {
            let right = self.evaluate(right)?;
            if !operators::apply(*operator, &left, &right, self.budget).map_err(|fault| fault.at(*offset))?.as_bool()? {
                return Ok(Value::Bool(false));
            }
            left = right;
        }
        Ok(Value::Bool(true))
    }

    fn slice(&mut self, object: &'a Node, from: Option<&'a Node>, to: Option<&'a Node>) -> Result<Value<'a>, Fault> {
        let object = self.evaluate(object)?;
        let from = from.map_or(Ok(0), |from| self.evaluate(from)?.as_int())?;
        let to = to.map_or(Ok(i64::MAX), |to| self.evaluate(to)?.as_int())?;
        members::slice(&object, from, to, self.budget)
    }

    /// Evaluates one link of a chain of members and calls. Returns `None` if a `?.` has ended the chain.
    fn link(&mut self, node: &'a Node) -> Result<Option<Value<'a>>, Fault> {
        let (member, arguments) = match &*node.kind {
            NodeKind::Member { .. } => (node, None),
            NodeKind::Call { callee, arguments } => (callee, Some(arguments)),
            _ => return self.evaluate(node).map(Some),
        };
        self.budget.charge_steps(1)?;
        let NodeKind::Member { object, key, is_optional } = &*member.kind else {
            let name = if let NodeKind::Variable(name) = &*member.kind { name.as_str() } else { "the variable" };
            let (function, arguments) =
                (self.evaluate(member)?, self.evaluate_all(arguments.map_or(&[], Vec::as_slice))?);
            let result = members::call_function(&function, name, &arguments, self.budget);
            return result.map(Some).map_err(|fault| fault.at(node.offset));
        };
        let Some(object) = self.link(object)?.filter(|object| !(*is_optional && matches!(object, Value::Nil))) else {
            return Ok(None);
        };
        let key = self.evaluate(key)?;
        let result = match arguments {
            Some(arguments) => members::call_member(&object, &key, &self.evaluate_all(arguments)?, self.budget),
            None => members::fetch(&object, &key, self.budget),
        };
        result.map(Some).map_err(|fault| fault.at(node.offset))
    }
}

fn is_string_list(node: &Node) -> bool {
    let NodeKind::List(items) = &*node.kind else { return false };
    !items.is_empty() && items.iter().all(|item| matches!(*item.kind, NodeKind::String(_)))
}
