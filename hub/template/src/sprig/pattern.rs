//! Sprig's regular expression functions.

use std::rc::Rc;

use regex::Regex;

use super::{Entry, ok, regexp::compile};
use crate::go::{
    Arguments, Call, Element, Error, GoSlice,
    Type::{Int, Text as T},
    Value,
};

pub(super) const TABLE: &[Entry] = &[
    ("regexMatch", &[T, T], None, |call, a| ok(must(call, a).is_ok_and(|regex| regex.is_match(&a.text(1))))),
    ("mustRegexMatch", &[T, T], None, |call, a| ok(must(call, a)?.is_match(&a.text(1)))),
    ("regexFind", &[T, T], None, |call, a| find(&named(call, a)?, a)),
    ("mustRegexFind", &[T, T], None, |call, a| find(&must(call, a)?, a)),
    ("regexFindAll", &[T, T, Int], None, |call, a| find_all(call, &named(call, a)?, a)),
    ("mustRegexFindAll", &[T, T, Int], None, |call, a| find_all(call, &must(call, a)?, a)),
    ("regexReplaceAll", &[T, T, T], None, |call, a| replace(call, &named(call, a)?, a, false)),
    ("mustRegexReplaceAll", &[T, T, T], None, |call, a| replace(call, &must(call, a)?, a, false)),
    ("regexReplaceAllLiteral", &[T, T, T], None, |call, a| replace(call, &named(call, a)?, a, true)),
    ("mustRegexReplaceAllLiteral", &[T, T, T], None, |call, a| replace(call, &must(call, a)?, a, true)),
    ("regexSplit", &[T, T, Int], None, |call, a| split(call, &named(call, a)?, a)),
    ("mustRegexSplit", &[T, T, Int], None, |call, a| split(call, &must(call, a)?, a)),
    ("regexQuoteMeta", &[T], None, |_, a| ok(quote(&a.text(0)))),
];

/// The fixed step cost of compiling a regular expression, in addition to the cost of its length.
const COMPILATION: usize = 100;

fn must(call: &Call<'_>, arguments: Arguments<'_>) -> Result<Rc<Regex>, Error> {
    let (pattern, text) = (arguments.text(0), arguments.bytes(1));
    // Matching time is proportional to the lengths of both the pattern and the input.
    call.session.charge_steps(COMPILATION + pattern.len() + text.len() * (1 + pattern.len() / 64) / 16)?;
    Ok(call.session.expression(&pattern, text.is_ascii(), compile)?)
}

/// Compiles the pattern argument, reporting errors like Go's `regexp.MustCompile`, which quotes the whole pattern.
fn named(call: &Call<'_>, arguments: Arguments<'_>) -> Result<Rc<Regex>, Error> {
    must(call, arguments).map_err(|error| match error {
        Error::Template(message) => {
            let pattern = arguments.text(0);
            let quoted = if pattern.contains('`') { crate::go::quoted(&pattern) } else { format!("`{pattern}`") };
            Error::Template(format!("regexp: Compile({quoted}): {message}"))
        }
        limit => limit,
    })
}

fn find(regex: &Rc<Regex>, arguments: Arguments<'_>) -> Result<Value, Error> {
    ok(regex.find(&arguments.text(1)).map_or("", |found| found.as_str()))
}

/// Returns the maximum number of results from the third argument. A negative count means no limit.
fn limit(arguments: Arguments<'_>) -> usize {
    usize::try_from(arguments.int(2)).unwrap_or(usize::MAX)
}

fn find_all(call: &Call<'_>, regex: &Rc<Regex>, arguments: Arguments<'_>) -> Result<Value, Error> {
    let text = arguments.text(1);
    let found: Vec<&str> = regex.find_iter(&text).take(limit(arguments)).map(|found| found.as_str()).collect();
    call.session.charge_steps(found.len())?;
    Ok(if found.is_empty() { none() } else { Value::texts(found) })
}

/// Returns a nil `[]string`, which is Go's result if nothing matches.
fn none() -> Value {
    Value::List(GoSlice::none(Element::Text))
}

fn replace(call: &Call<'_>, regex: &Rc<Regex>, arguments: Arguments<'_>, literal: bool) -> Result<Value, Error> {
    let (text, new) = (arguments.text(1), arguments.text(2));
    let mut output = String::with_capacity(text.len());
    let mut end = 0;
    for found in regex.captures_iter(&text) {
        let Some(whole) = found.get(0) else { continue };
        output.push_str(text.get(end..whole.start()).unwrap_or_default());
        if literal {
            output.push_str(&new);
        } else {
            found.expand(&new, &mut output);
        }
        end = whole.end();
        call.session.charge_steps(1)?;
        call.session.check_size(output.len())?;
    }
    output.push_str(text.get(end..).unwrap_or_default());
    call.session.charge_text(output.len())?;
    ok(output)
}

fn split(call: &Call<'_>, regex: &Rc<Regex>, arguments: Arguments<'_>) -> Result<Value, Error> {
    let (text, limit) = (arguments.text(1), limit(arguments));
    if limit == 0 {
        return Ok(none());
    }
    if text.is_empty() && !arguments.bytes(0).is_empty() {
        return Ok(Value::texts([""]));
    }
    let mut parts = Vec::new();
    let (mut start, mut last) = (0, 0);
    for found in regex.find_iter(&text).take(limit) {
        if parts.len() + 1 == limit {
            break;
        }
        last = found.start();
        if found.end() != 0 {
            parts.push(text.get(start..last).unwrap_or_default());
        }
        start = found.end();
    }
    if last != text.len() {
        parts.push(text.get(start..).unwrap_or_default());
    }
    call.session.charge_steps(parts.len())?;
    Ok(Value::texts(parts))
}

fn quote(text: &str) -> String {
    let mut output = String::with_capacity(text.len());
    for next in text.chars() {
        if r"\.+*?()|[]{}^$".contains(next) {
            output.push('\\');
        }
        output.push(next);
    }
    output
}
