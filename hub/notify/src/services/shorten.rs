//! Shortens a JSON request to the size that its service accepts.

use serde_json::Value;

/// Strings up to this length stay whole, so that names, colours and URLs stay valid.
const STRING_BYTES_MIN: usize = 1024;
/// The number of cuts after which a request is sent as it is. Each cut removes a quarter of a string or a list.
const CUTS_MAX: usize = 200;

/// Returns the request with its longest strings, and then its largest lists, cut until it has at most `bytes_max`.
pub(super) fn shorten(mut body: Value, bytes_max: usize) -> Value {
    for _ in 0..CUTS_MAX {
        if body.to_string().len() <= bytes_max {
            break;
        }
        let longest = longest_string(&body);
        if longest > STRING_BYTES_MIN {
            cut_strings(&mut body, (longest - longest / 4).max(STRING_BYTES_MIN));
        } else if !cut_list(&mut body) {
            break;
        }
    }
    body
}

fn longest_string(value: &Value) -> usize {
    match value {
        Value::String(text) => text.len(),
        Value::Array(items) => items.iter().map(longest_string).max().unwrap_or(0),
        Value::Object(entries) => entries.values().map(longest_string).max().unwrap_or(0),
        _ => 0,
    }
}

fn cut_strings(value: &mut Value, bytes_max: usize) {
    match value {
        Value::String(text) if text.len() > bytes_max => {
            text.truncate(text.floor_char_boundary(bytes_max - "...".len()));
            text.push_str("...");
        }
        Value::Array(items) => items.iter_mut().for_each(|item| cut_strings(item, bytes_max)),
        Value::Object(entries) => entries.values_mut().for_each(|entry| cut_strings(entry, bytes_max)),
        _ => {}
    }
}

/// Removes the last items of the innermost list that has most of the value's size. Returns whether there was one.
fn cut_list(value: &mut Value) -> bool {
    let size = |value: &Value| value.to_string().len();
    let half = size(value) / 2;
    match value {
        Value::Object(entries) => entries.values_mut().max_by_key(|entry| size(entry)).is_some_and(cut_list),
        Value::Array(items) => {
            if items.iter_mut().find(|item| size(item) > half).is_some_and(cut_list) {
                return true;
            }
            let count = items.len();
            items.truncate((count - count.div_ceil(4)).max(1));
            items.len() < count
        }
        _ => false,
    }
}
