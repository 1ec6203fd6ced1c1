//! Serializes a JSON value of which some members are already JSON text.
//!
//! Invariant: apart from those members, the result has the same bytes as that of `serde_json`. Hubs of different
//! versions therefore store the same statuses.

use serde_json::Value;

/// The path of an object's member, and the JSON text that replaces its value.
pub type RawFragment<'a> = (&'a [&'a str], &'a str);

/// Appends `value` to `out` as compact JSON. A fragment whose path is missing in `value` is omitted. The path of one
/// fragment must not lie inside another.
pub fn write_spliced(out: &mut String, value: &Value, fragments: &[RawFragment<'_>]) {
    write_at(out, value, &[], fragments);
}

fn write_at(out: &mut String, value: &Value, position: &[&str], fragments: &[RawFragment<'_>]) {
    match value {
        Value::Null => out.push_str("null"),
        Value::Bool(is_true) => out.push_str(if *is_true { "true" } else { "false" }),
        Value::Number(_) => out.push_str(&value.to_string()),
        Value::String(text) => write_string(out, text),
        Value::Array(items) => write_array(out, items, |out, item| write_spliced(out, item, &[])),
        Value::Object(members) => write_separated(out, ['{', '}'], members, |out, (key, member)| {
            write_string(out, key);
            out.push(':');
            let inside = fragments.iter().find_map(|(path, text)| {
                let (above, below) = path.split_at_checked(position.len() + 1)?;
                (above.split_last() == Some((&key.as_str(), position))).then_some((above, below, text))
            });
            match inside {
                Some((_, [], text)) => out.push_str(text),
                Some((position, ..)) => write_at(out, member, position, fragments),
                None => write_spliced(out, member, &[]),
            }
        }),
    }
}

/// Appends a JSON array to `out`. `write` appends one item.
pub fn write_array(out: &mut String, items: &[Value], write: impl Fn(&mut String, &Value)) {
    write_separated(out, ['[', ']'], items, write);
}

fn write_separated<I: IntoIterator>(
    out: &mut String,
    [open, close]: [char; 2],
    items: I,
    write: impl Fn(&mut String, I::Item),
) {
    out.push(open);
    for (index, item) in items.into_iter().enumerate() {
        if index > 0 {
            out.push(',');
        }
        write(out, item);
    }
    out.push(close);
}

fn write_string(out: &mut String, text: &str) {
    // Without an early exit, the compiler checks many bytes at once.
    let has_escapes = text.bytes().fold(false, |found, byte| found | (byte < b' ') | (byte == b'"') | (byte == b'\\'));
    if has_escapes {
        out.push_str(&Value::from(text).to_string());
    } else {
        out.push('"');
        out.push_str(text);
        out.push('"');
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection, prelude::*};

    use super::*;
    use crate::json;

    fn values() -> impl Strategy<Value = Value> {
        let text = "[\\x00-\\x7fé\u{2028}😀]{0,5}|[a-z]{0,70}[\\x00-\\x22\\\\]?[a-z]{0,70}";
        let leaf = prop_oneof![
            any::<Option<bool>>().prop_map(Value::from),
            any::<i64>().prop_map(Value::from),
            any::<f64>().prop_map(Value::from),
            text.prop_map(Value::from),
        ];
        leaf.prop_recursive(4, 64, 5, move |inner| {
            prop_oneof![
                1 => collection::vec(inner.clone(), 0..3).prop_map(Value::from),
                4 => collection::vec((prop_oneof![4 => "[abc]", 1 => text], inner), 0..6).prop_map(Value::from_iter),
            ]
        })
    }

    proptest! {
        #[test]
        fn the_text_equals_that_of_the_edited_value(value in values(), parts in collection::vec(values(), 0..5)) {
            let paths: [&[&str]; 4] = [&["a", "a"], &["b"], &["a", "b", "c"], &["c", "b"]];
            let mut edited = value.clone();
            for (path, part) in paths.iter().zip(&parts).filter(|(path, _)| json::at(&value, path).is_some()) {
                json::set(&mut edited, path, part.clone());
            }
            let texts: Vec<_> = parts.iter().map(Value::to_string).collect();
            let fragments: Vec<_> = paths.into_iter().zip(texts.iter().map(String::as_str)).collect();
            let mut written = String::new();
            write_spliced(&mut written, &value, &fragments);
            prop_assert_eq!(written, edited.to_string());
        }
    }
}
