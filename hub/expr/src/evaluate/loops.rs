//! The built-in functions that evaluate a predicate for each element of a list, such as `any`, `filter` and `reduce`.

use std::collections::BTreeMap;

use super::{Evaluator, Iteration};
use crate::{
    builtins,
    error::Fault,
    operators,
    tree::{LoopKind, Node, Operator},
    value::{List, Str, Value},
};

impl<'a> Evaluator<'a> {
    pub(super) fn run_loop(
        &mut self,
        kind: LoopKind,
        list: &'a Node,
        body: Option<&'a Node>,
        extra: Option<&'a Node>,
    ) -> Result<Value<'a>, Fault> {
        let list = self.evaluate(list)?;
        let list = list.as_list()?;
        let extra = extra.map(|extra| self.evaluate(extra)).transpose()?;
        match kind {
            LoopKind::All | LoopKind::Any | LoopKind::None => {
                let found = self.search(list.iter().enumerate(), body, kind != LoopKind::All);
                found.map(|found| Value::Bool(found.is_some() == (kind == LoopKind::Any)))
            }
            LoopKind::Find | LoopKind::FindIndex | LoopKind::FindLast | LoopKind::FindLastIndex => {
                self.find(kind, list, body)
            }
            LoopKind::Reduce => self.reduce(list, body, extra),
            _ => self.visit_all(list, body).and_then(|results| self.combine(kind, list, results, extra)),
        }
    }

    /// Evaluates the predicate for one element. Without a predicate, the result is the element.
    fn visit(&mut self, body: Option<&'a Node>, iteration: Iteration<'a>) -> Result<Value<'a>, Fault> {
        let Some(body) = body else { return self.budget.charge_steps(1).map(|()| iteration.element) };
        let outer = std::mem::replace(&mut self.iteration, iteration);
        let result = self.evaluate(body);
        self.iteration = outer;
        result
    }

    fn visit_all(&mut self, list: &List<'a>, body: Option<&'a Node>) -> Result<Vec<Value<'a>>, Fault> {
        self.budget.charge_elements(list.len())?;
        let elements = list.iter().enumerate();
        elements
            .map(|(index, element)| self.visit(body, Iteration { element, index, accumulator: Value::Nil }))
            .collect()
    }

    /// Returns the index of the first element for which the predicate is `wanted`.
    fn search(
        &mut self,
        elements: impl Iterator<Item = (usize, Value<'a>)>,
        body: Option<&'a Node>,
        wanted: bool,
    ) -> Result<Option<usize>, Fault> {
        for (index, element) in elements {
            if self.visit(body, Iteration { element, index, accumulator: Value::Nil })?.as_bool()? == wanted {
                return Ok(Some(index));
            }
        }
        Ok(None)
    }

    fn find(&mut self, kind: LoopKind, list: &List<'a>, body: Option<&'a Node>) -> Result<Value<'a>, Fault> {
        let found = match kind {
            LoopKind::Find | LoopKind::FindIndex => self.search(list.iter().enumerate(), body, true)?,
            _ => self.search(list.iter().enumerate().rev(), body, true)?,
        };
        let result = match kind {
            LoopKind::Find | LoopKind::FindLast => found.and_then(|index| list.get(index)),
            _ => found.map(Value::count),
        };
        Ok(result.unwrap_or(Value::Nil))
    }

    fn reduce(
        &mut self,
        list: &List<'a>,
        body: Option<&'a Node>,
        start: Option<Value<'a>>,
    ) -> Result<Value<'a>, Fault> {
        let mut elements = list.iter().enumerate();
        let start = start.or_else(|| elements.next().map(|(_, first)| first));
        let start = start.ok_or("reduce of empty array with no initial value")?;
        elements.try_fold(start, |accumulator, (index, element)| {
            self.visit(body, Iteration { element, index, accumulator })
        })
    }

    /// Computes the result of a function from the predicate's `results` for all elements of `list`.
    fn combine(
        &self,
        kind: LoopKind,
        list: &List<'a>,
        results: Vec<Value<'a>>,
        extra: Option<Value<'a>>,
    ) -> Result<Value<'a>, Fault> {
        let budget = self.budget;
        match kind {
            LoopKind::Map => Value::list(results, budget),
            LoopKind::Sum => {
                results.iter().try_fold(Value::Int(0), |sum, next| operators::apply(Operator::Add, next, &sum, budget))
            }
            LoopKind::SortBy => {
                builtins::sort_by_keys(results.into_iter().zip(list.iter()).collect(), extra.as_ref(), budget)
            }
            LoopKind::GroupBy => {
                let mut groups: BTreeMap<Str<'a>, Vec<Value<'a>>> = BTreeMap::new();
                for (key, element) in results.iter().zip(list.iter()) {
                    let key = key.as_string()?;
                    budget.charge_reading(key.len())?;
                    groups.entry(key.clone()).or_default().push(element);
                }
                let groups = groups.into_iter().map(|(key, group)| Ok((key, Value::list(group, budget)?)));
                Value::map(groups.collect::<Result<_, Fault>>()?, budget)
            }
            _ => {
                let selected: Vec<bool> = results.iter().map(Value::as_bool).collect::<Result<_, _>>()?;
                let selected = list.iter().zip(selected).filter_map(|(element, keep)| keep.then_some(element));
                match kind {
                    LoopKind::Filter => Value::list(selected, budget),
                    LoopKind::One => Ok(Value::Bool(selected.count() == 1)),
                    _ => Ok(Value::count(selected.count())),
                }
            }
        }
    }
}
