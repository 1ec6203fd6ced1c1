//! Flattens nested JSON into dotted parameter names, as Argo CD does with `jeremywohl/flatten` and Go's `%v`.
//!
//! The one difference is that integers are printed in full. Go prints 1000000 as `1e+06`, which is invalid as a port or
//! replica count.

use serde_json::{Number, Value};

use crate::{Params, go::format_float};

/// Adds each scalar in `value` to `params` under a dotted name: `{"a": {"b": [1, 2]}}` yields `a.b.0` and `a.b.1`.
///
/// Empty maps and lists add nothing, and neither does a top-level scalar without a `prefix`. The recursion depth equals
/// the value's depth, which the parsers limit.
pub fn flatten(prefix: &str, value: &Value, params: &mut Params) {
    let name = |key: &str| if prefix.is_empty() { key.to_owned() } else { format!("{prefix}.{key}") };
    match value {
        Value::Object(map) => {
            for (key, item) in map {
                flatten(&name(key), item, params);
            }
        }
        Value::Array(items) => {
            for (index, item) in items.iter().enumerate() {
                flatten(&name(&index.to_string()), item, params);
            }
        }
        scalar => {
            if !prefix.is_empty() {
                params.insert(prefix.to_owned(), scalar_text(scalar));
            }
        }
    }
}

fn scalar_text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Number(number) => number_text(number),
        Value::Null => "<nil>".to_owned(),
        other => other.to_string(),
    }
}

/// Formats a JSON number: integers in full, and other numbers as Go's `%v` prints a `float64`.
#[must_use]
pub fn number_text(number: &Number) -> String {
    if number.is_i64() || number.is_u64() {
        return number.to_string();
    }
    let value = number.as_f64().unwrap_or_default();
    // The last digits of a float above 2^53 are imprecise, but like JavaScript, print integers in full up to 1e21.
    if value.fract() == 0.0 && value.abs() < 1e21 { format!("{value:.0}") } else { format_float(value, 'g', None) }
}
