//! The built-in functions of Go's `text/template`.

use std::borrow::Cow;

use super::{
    Call, Error,
    execute::zero,
    format,
    function::{Action, Arguments, Function, Functions, Signature, Type},
    printf::printf,
    quote::is_printable,
    text::{Chunk, Text, chunks, lossy},
    value::{GoSlice, Value, Width},
};

const ONE: Signature = Signature { fixed: &[Type::Reflected], rest: None };
const TWO: Signature = Signature { fixed: &[Type::Reflected, Type::Reflected], rest: None };
const ONE_AND_MORE: Signature = Signature { fixed: &[Type::Reflected], rest: Some(Type::Reflected) };
const ANY_NUMBER: Signature = Signature { fixed: &[], rest: Some(Type::Any) };

/// Returns the functions that every Go template has, such as `and`, `index`, `printf` and `urlquery`.
#[must_use]
pub fn builtins() -> Functions {
    let mut functions = Functions::default();
    for (name, action) in [("and", Action::Or(false)), ("or", Action::Or(true)), ("call", Action::Call)] {
        functions.insert(name, Function { signature: ONE_AND_MORE, action });
    }
    let mut add = |name, signature, body: fn(&Call<'_>, Arguments<'_>) -> Result<Value, Error>| {
        functions.insert(name, Function::new(signature, body));
    };
    add("not", ONE, |_, arguments| Ok((!arguments.at(0).is_true()).into()));
    add("len", ONE, |_, arguments| length(arguments.at(0)));
    add("index", ONE_AND_MORE, |_, arguments| index(arguments));
    add("slice", ONE_AND_MORE, |_, arguments| slice(arguments));
    add("eq", ONE_AND_MORE, |call, arguments| equals_any(call, arguments).map(Value::Bool));
    add("ne", TWO, |call, arguments| Ok((!equals_any(call, arguments)?).into()));
    add("lt", TWO, |_, arguments| Ok(less(arguments.at(0), arguments.at(1))?.into()));
    add("ge", TWO, |_, arguments| Ok((!less(arguments.at(0), arguments.at(1))?).into()));
    add("le", TWO, |call, arguments| Ok(less_or_equal(call, arguments)?.into()));
    add("gt", TWO, |call, arguments| Ok((!less_or_equal(call, arguments)?).into()));
    add("print", ANY_NUMBER, |call, arguments| text(format::print(arguments.all(), call.session)?));
    add("println", ANY_NUMBER, |call, arguments| text(format::print_line(arguments.all(), call.session)?));
    add("printf", Signature { fixed: &[Type::Text], rest: Some(Type::Any) }, |call, arguments| {
        text(printf(arguments.bytes(0), arguments.from(1), call.session)?)
    });
    add("html", ANY_NUMBER, |call, arguments| escape(call, arguments, html));
    add("js", ANY_NUMBER, |call, arguments| escape(call, arguments, js));
    add("urlquery", ANY_NUMBER, |call, arguments| escape(call, arguments, url_query));
    functions
}

fn text(bytes: Vec<u8>) -> Result<Value, Error> {
    Ok(Value::Text(bytes.into()))
}

fn length(value: &Value) -> Result<Value, Error> {
    match value.plain() {
        Value::Text(text) => Ok(Value::int(text.bytes().len())),
        Value::List(list) => Ok(Value::int(list.items().len())),
        Value::Map(map) => Ok(Value::int(map.entries().len())),
        Value::Nil => Err("len of nil pointer".into()),
        Value::Missing => Err("reflect: call of reflect.Value.Type on zero Value".into()),
        _ => Err(format!("len of type {}", value.type_name()).into()),
    }
}

fn position(index: &Value, length: usize) -> Result<usize, Error> {
    match index {
        Value::Int(number, _) => usize::try_from(*number)
            .ok()
            .filter(|index| *index <= length)
            .ok_or_else(|| format!("index out of range: {number}").into()),
        Value::Missing | Value::Nil => Err("cannot index slice/array with nil".into()),
        _ => Err(format!("cannot index slice/array with type {}", index.type_name()).into()),
    }
}

fn index(arguments: Arguments<'_>) -> Result<Value, Error> {
    let mut item = arguments.at(0).clone();
    if item.is_nil() {
        return Err("index of untyped nil".into());
    }
    for index in arguments.from(1) {
        item = match item.plain() {
            Value::Missing | Value::Nil => return Err("index of nil pointer".into()),
            Value::Text(text) => {
                let byte = text.bytes().get(position(index, text.bytes().len())?);
                let byte = byte.ok_or("reflect: string index out of range")?;
                Value::Int((*byte).into(), Width::Uint8)
            }
            Value::List(list) => {
                let item = list.items().get(position(index, list.items().len())?);
                item.ok_or("reflect: slice index out of range")?.clone()
            }
            Value::Map(map) => match index {
                Value::Text(key) => map.get(key.bytes()).unwrap_or_else(|| zero(map.element())),
                Value::Missing | Value::Nil => return Err("value is nil; should be of type string".into()),
                _ => return Err(format!("value has type {}; should be string", index.type_name()).into()),
            },
            _ => return Err(format!("can't index item of type {}", item.type_name()).into()),
        };
    }
    Ok(item)
}

/// Implements the built-in `slice`. Unlike Go, it cannot extend a slice past its length into spare capacity.
fn slice(arguments: Arguments<'_>) -> Result<Value, Error> {
    let item = arguments.at(0);
    let indexes = arguments.from(1);
    if item.is_nil() {
        return Err("slice of untyped nil".into());
    }
    if indexes.len() > 3 {
        return Err(format!("too many slice indexes: {}", indexes.len()).into());
    }
    let plain = item.plain();
    let length = match &plain {
        Value::Text(_) if indexes.len() == 3 => return Err("cannot 3-index slice a string".into()),
        Value::Text(text) => text.bytes().len(),
        Value::List(list) => list.items().len(),
        _ => return Err(format!("can't slice item of type {}", item.type_name()).into()),
    };
    let mut bounds = [0, length, length];
    for (bound, index) in bounds.iter_mut().zip(indexes) {
        *bound = position(index, length)?;
    }
    let [start, end, capacity] = bounds;
    for (low, high) in [(start, end), (end, capacity)] {
        if low > high {
            return Err(format!("invalid slice index: {low} > {high}").into());
        }
    }
    Ok(match plain {
        Value::Text(text) => Value::Text(text.bytes().get(start..end).unwrap_or_default().into()),
        Value::List(list) => {
            Value::List(GoSlice::new(list.items().get(start..end).unwrap_or_default().to_vec(), list.element()))
        }
        other => other,
    })
}

/// Returns a code for the value's basic kind in Go's comparison functions, or `None` for other kinds.
fn basic_kind(value: &Value) -> Option<u8> {
    Some(match value {
        Value::Bool(_) => 0,
        Value::Int(_, Width::Int | Width::Int64) => 1,
        Value::Int(_, Width::Uint8) => 2,
        Value::Float(_) => 3,
        Value::Text(_) => 4,
        _ => return None,
    })
}

fn equals_any(call: &Call<'_>, arguments: Arguments<'_>) -> Result<bool, Error> {
    let (first, others) = (arguments.at(0), arguments.from(1));
    if others.is_empty() {
        return Err("missing argument for comparison".into());
    }
    for other in others {
        if equals(call, first, other)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the number inside a named integer type such as `time.Duration`, because Go compares values by kind.
fn comparable(value: &Value) -> Cow<'_, Value> {
    match value {
        Value::Object(object) => object.integer().map_or(Cow::Borrowed(value), |number| Cow::Owned(number.into())),
        _ => Cow::Borrowed(value),
    }
}

fn equals(call: &Call<'_>, first: &Value, other: &Value) -> Result<bool, Error> {
    let (first, other) = (&*comparable(first), &*comparable(other));
    let shown =
        |value: &Value| printf(b"%s", std::slice::from_ref(value), call.session).map(|text| lossy(&text).into_owned());
    let (names, kinds) = ((first.type_name(), other.type_name()), (basic_kind(first), basic_kind(other)));
    match (first, other) {
        (Value::Int(first, _), Value::Int(other, _)) => Ok(first == other),
        (Value::Bool(first), Value::Bool(other)) => Ok(first == other),
        (Value::Float(first), Value::Float(other)) => Ok(first == other),
        (Value::Text(first), Value::Text(other)) => Ok(first == other),
        (first, other) if is_none(first) || is_none(other) => Ok(is_none(first) == is_none(other)),
        _ if kinds.0 != kinds.1 => {
            Err(format!("incompatible types for comparison: {} and {}", names.0, names.1).into())
        }
        (Value::List(_), Value::List(_)) | (Value::Map(_), Value::Map(_)) => {
            Err(format!("non-comparable type {}: {}", shown(other)?, names.1).into())
        }
        (Value::Object(_), Value::Object(_)) if names.0 == names.1 => Ok(shown(first)? == shown(other)?),
        _ => {
            let (first, other) = (shown(first)?, lossy(&format::display(other, call.session)?).into_owned());
            Err(format!("non-comparable types {first}: {}, {}: {other}", names.0, names.1).into())
        }
    }
}

/// Returns whether `value` is `nil`, a nil slice or a nil map.
fn is_none(value: &Value) -> bool {
    match value {
        Value::List(list) => list.is_none(),
        Value::Map(map) => map.is_none(),
        other => other.is_nil(),
    }
}

fn less(first: &Value, other: &Value) -> Result<bool, Error> {
    let (first, other) = (&*comparable(first), &*comparable(other));
    if basic_kind(first).is_none() || basic_kind(other).is_none() {
        return Err("invalid type for comparison".into());
    }
    match (first, other) {
        (Value::Int(first, _), Value::Int(other, _)) => Ok(first < other),
        (Value::Float(first), Value::Float(other)) => Ok(first < other),
        (Value::Text(first), Value::Text(other)) => Ok(first < other),
        (Value::Bool(_), Value::Bool(_)) => Err("invalid type for comparison".into()),
        _ => {
            let (first, other) = (first.type_name(), other.type_name());
            Err(format!("incompatible types for comparison: {first} and {other}").into())
        }
    }
}

fn less_or_equal(call: &Call<'_>, arguments: Arguments<'_>) -> Result<bool, Error> {
    Ok(less(arguments.at(0), arguments.at(1))? || equals_any(call, arguments)?)
}

/// Formats the arguments like `print` and applies `escape` to the result.
fn escape(call: &Call<'_>, arguments: Arguments<'_>, escape: fn(&[u8]) -> Vec<u8>) -> Result<Value, Error> {
    let shown = |value: &Value| if value.is_nil() { "<no value>".into() } else { value.clone() };
    let bytes = match arguments.all() {
        [Value::Text(text)] => text.clone(),
        _ => Text::from(format::print(&arguments.all().iter().map(shown).collect::<Vec<_>>(), call.session)?),
    };
    call.session.charge_text(bytes.bytes().len().saturating_mul(6))?;
    Ok(Value::Text(escape(bytes.bytes()).into()))
}

fn html(bytes: &[u8]) -> Vec<u8> {
    let mut output = Vec::with_capacity(bytes.len());
    for byte in bytes {
        match byte {
            0 => output.extend_from_slice("\u{fffd}".as_bytes()),
            b'"' => output.extend_from_slice(b"&#34;"),
            b'\'' => output.extend_from_slice(b"&#39;"),
            b'&' => output.extend_from_slice(b"&amp;"),
            b'<' => output.extend_from_slice(b"&lt;"),
            b'>' => output.extend_from_slice(b"&gt;"),
            other => output.push(*other),
        }
    }
    output
}

fn js(bytes: &[u8]) -> Vec<u8> {
    let mut output = String::with_capacity(bytes.len());
    for chunk in chunks(bytes) {
        let text = match chunk {
            Chunk::Text(text) => text,
            Chunk::Invalid(_) => "\u{fffd}",
        };
        for next in text.chars() {
            match next {
                '\\' | '\'' | '"' => output.extend(['\\', next]),
                '<' | '>' | '&' | '=' | '\0'..' ' => output.push_str(&format!("\\u{:04X}", u32::from(next))),
                next if next.is_ascii() || is_printable(next) => output.push(next),
                next => output.push_str(&format!("\\u{:04X}", u32::from(next))),
            }
        }
    }
    output.into_bytes()
}

/// Escapes a URL query component like Go's `url.QueryEscape`.
pub(crate) fn url_query(bytes: &[u8]) -> Vec<u8> {
    let mut output = Vec::with_capacity(bytes.len());
    for byte in bytes {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' | b'.' | b'~' => output.push(*byte),
            b' ' => output.push(b'+'),
            other => output.extend_from_slice(format!("%{other:02X}").as_bytes()),
        }
    }
    output
}
