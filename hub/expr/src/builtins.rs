//! The table of expr-lang's built-in functions, except those that take a predicate.

mod collections;
mod conversions;
mod numbers;
mod strings;

pub(crate) use self::collections::sort_by_keys;
use crate::{budget::Budget, error::Fault, value::Value};

/// A built-in function: its name, its minimum and maximum number of arguments, and its implementation.
type Builtin = (&'static str, usize, usize, for<'a> fn(Arguments<'_, 'a>) -> Result<Value<'a>, Fault>);

/// The maximum number of arguments of a variadic function.
const VARIADIC: usize = usize::MAX;

fn all() -> impl Iterator<Item = &'static Builtin> {
    [collections::TABLE, conversions::TABLE, numbers::TABLE, strings::TABLE].into_iter().flatten()
}

/// Returns the index of the built-in function `name`.
pub(crate) fn find(name: &str) -> Option<usize> {
    all().position(|(known, ..)| *known == name)
}

/// Checks that the function at `index` accepts `count` arguments.
pub(crate) fn check_count(index: usize, count: usize) -> Result<(), String> {
    let Some((name, least, most, _)) =
        all().nth(index).filter(|(_, least, most, _)| !(*least..=*most).contains(&count))
    else {
        return Ok(());
    };
    let expected = match *most {
        VARIADIC => format!("at least {least}"),
        most if most == *least => most.to_string(),
        most => format!("{least} to {most}"),
    };
    Err(format!("invalid number of arguments for {name} (expected {expected}, got {count})"))
}

/// Calls the function at `index`.
pub(crate) fn call<'a>(index: usize, values: &[Value<'a>], budget: &Budget) -> Result<Value<'a>, Fault> {
    let (.., run) = all().nth(index).ok_or("unknown built-in function")?;
    run(Arguments { values, budget })
}

/// The arguments of a built-in function. Their number has been checked.
#[derive(Clone, Copy)]
struct Arguments<'v, 'a> {
    values: &'v [Value<'a>],
    budget: &'v Budget,
}

impl<'v, 'a> Arguments<'v, 'a> {
    fn at(self, index: usize) -> Result<&'v Value<'a>, Fault> {
        Ok(self.values.get(index).ok_or("an argument is missing")?)
    }

    /// Returns the string argument at `index`, and charges for reading it.
    fn text(self, index: usize) -> Result<&'v str, Fault> {
        let text: &str = self.at(index)?.as_string()?;
        self.budget.charge_reading(text.len())?;
        Ok(text)
    }

    /// Returns the optional string argument at `index`.
    fn text_or(self, index: usize, default: &'v str) -> Result<&'v str, Fault> {
        if index < self.values.len() { self.text(index) } else { Ok(default) }
    }

    /// Returns the optional count at `index`. If it is absent or negative, there is no limit.
    fn limit(self, index: usize) -> Result<usize, Fault> {
        let count = self.values.get(index).map_or(Ok(-1), Value::as_int)?;
        Ok(usize::try_from(count).unwrap_or(usize::MAX))
    }

    /// Creates a string result.
    fn string(self, text: &str) -> Result<Value<'a>, Fault> {
        Value::string(text, self.budget)
    }
}
