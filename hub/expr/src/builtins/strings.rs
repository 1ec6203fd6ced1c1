//! The built-in functions for strings. As in Go, positions are in bytes.

use windlass_template::sprig::{lowered, uppered};

use super::{Arguments, Builtin};
use crate::{error::Fault, value::Value};

pub(super) const TABLE: &[Builtin] = &[
    ("trim", 1, 2, trim),
    ("trimPrefix", 1, 2, |a| a.string(a.text(0)?.strip_prefix(a.text_or(1, " ")?).unwrap_or(a.text(0)?))),
    ("trimSuffix", 1, 2, |a| a.string(a.text(0)?.strip_suffix(a.text_or(1, " ")?).unwrap_or(a.text(0)?))),
    ("upper", 1, 1, |a| a.string(&uppered(a.text(0)?))),
    ("lower", 1, 1, |a| a.string(&lowered(a.text(0)?))),
    ("split", 2, 3, |a| split(a, false)),
    ("splitAfter", 2, 3, |a| split(a, true)),
    ("replace", 3, 4, replace),
    ("repeat", 2, 2, repeat),
    ("join", 1, 2, join),
    ("indexOf", 2, 2, |a| Ok(a.text(0)?.find(a.text(1)?).map_or(Value::Int(-1), Value::count))),
    ("lastIndexOf", 2, 2, |a| Ok(a.text(0)?.rfind(a.text(1)?).map_or(Value::Int(-1), Value::count))),
    ("hasPrefix", 2, 2, |a| Ok(Value::Bool(a.text(0)?.starts_with(a.text(1)?)))),
    ("hasSuffix", 2, 2, |a| Ok(Value::Bool(a.text(0)?.ends_with(a.text(1)?)))),
];

fn trim<'a>(arguments: Arguments<'_, 'a>) -> Result<Value<'a>, Fault> {
    let text = arguments.text(0)?;
    if arguments.values.len() == 1 {
        return arguments.string(text.trim());
    }
    let set = arguments.text(1)?;
    arguments.budget.charge_reading(text.len().saturating_mul(set.len()))?;
    arguments.string(text.trim_matches(|next| set.contains(next)))
}

/// Splits like Go's `strings.SplitN`, or `SplitAfterN` with `keeps_separator`. An empty separator splits into characters.
fn split<'a>(arguments: Arguments<'_, 'a>, keeps_separator: bool) -> Result<Value<'a>, Fault> {
    let (text, separator, mut parts_left) = (arguments.text(0)?, arguments.text(1)?, arguments.limit(2)?);
    let mut rest = Some(text).filter(|text| !text.is_empty() || !separator.is_empty());
    let parts = std::iter::from_fn(|| {
        let text = rest.take()?;
        parts_left = parts_left.checked_sub(1)?;
        let end =
            if separator.is_empty() { text.char_indices().nth(1).map(|(end, _)| end) } else { text.find(separator) };
        let Some(end) = end.filter(|_| parts_left > 0) else { return Some(text) };
        let next = end + separator.len();
        rest = text.get(next..);
        text.get(..if keeps_separator { next } else { end })
    });
    Value::try_list(parts.map(|part| arguments.string(part)), arguments.budget)
}

fn replace<'a>(arguments: Arguments<'_, 'a>) -> Result<Value<'a>, Fault> {
    let (text, old, new, limit) = (arguments.text(0)?, arguments.text(1)?, arguments.text(2)?, arguments.limit(3)?);
    let count = text.matches(old).take(limit).count();
    arguments.budget.charge_memory(count.saturating_mul(new.len().max(1)))?;
    arguments.string(&text.replacen(old, new, limit))
}

fn repeat<'a>(arguments: Arguments<'_, 'a>) -> Result<Value<'a>, Fault> {
    let (text, count) = (arguments.text(0)?, arguments.at(1)?.as_int()?);
    let count = usize::try_from(count).map_err(|_| format!("cannot repeat a string {count} times"))?;
    arguments.budget.charge_memory(text.len().saturating_mul(count))?;
    arguments.string(&text.repeat(count))
}

fn join<'a>(arguments: Arguments<'_, 'a>) -> Result<Value<'a>, Fault> {
    let (list, separator) = (arguments.at(0)?.as_list()?, arguments.text_or(1, "")?);
    arguments.budget.charge_steps(list.len())?;
    let mut joined = String::new();
    for (index, item) in list.iter().enumerate() {
        let part: &str = item.as_string()?;
        arguments.budget.charge_memory(separator.len() + part.len())?;
        joined.extend([if index == 0 { "" } else { separator }, part]);
    }
    arguments.string(&joined)
}
