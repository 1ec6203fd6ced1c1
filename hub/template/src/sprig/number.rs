//! Sprig's arithmetic functions. A value that cannot be converted to a number is treated as zero.

use super::{Entry, decimal::Decimal, int, ok};
use crate::go::{
    Arguments, Call, Error,
    Type::{Any, Float, Int, Text as T},
    Value, parse_float, parse_integer,
};

pub(super) const TABLE: &[Entry] = &[
    ("atoi", &[T], None, |_, a| Ok(int(decimal_integer(&a.text(0)).unwrap_or_default()))),
    ("int", &[Any], None, |_, a| Ok(int(to_int(a.at(0))))),
    ("int64", &[Any], None, |_, a| ok(to_int(a.at(0)))),
    ("float64", &[Any], None, |_, a| ok(to_float(a.at(0)))),
    ("toDecimal", &[Any], None, to_decimal),
    ("add1", &[Any], None, |_, a| ok(to_int(a.at(0)).wrapping_add(1))),
    ("add", &[], Some(Any), |_, a| ok(a.all().iter().map(to_int).fold(0, i64::wrapping_add))),
    ("sub", &[Any, Any], None, |_, a| ok(to_int(a.at(0)).wrapping_sub(to_int(a.at(1))))),
    ("mul", &[Any], Some(Any), |_, a| ok(a.all().iter().map(to_int).fold(1, i64::wrapping_mul))),
    ("div", &[Any, Any], None, |_, a| ok(to_int(a.at(0)).wrapping_div(divisor(a)?))),
    ("mod", &[Any, Any], None, |_, a| ok(to_int(a.at(0)).wrapping_rem(divisor(a)?))),
    ("max", &[Any], Some(Any), |_, a| ok(a.all().iter().map(to_int).max().unwrap_or_default())),
    ("biggest", &[Any], Some(Any), |_, a| ok(a.all().iter().map(to_int).max().unwrap_or_default())),
    ("min", &[Any], Some(Any), |_, a| ok(a.all().iter().map(to_int).min().unwrap_or_default())),
    ("maxf", &[Any], Some(Any), |_, a| ok(extreme(a, |a, b| a > b))),
    ("minf", &[Any], Some(Any), |_, a| ok(extreme(a, |a, b| a < b))),
    ("add1f", &[Any], None, |_, a| ok(Decimal::new(to_float(a.at(0)))?.add(&Decimal::new(1.0)?).to_float())),
    ("addf", &[], Some(Any), |call, a| decimals(call, Decimal::new(0.0)?, a.all(), |a, b| Ok(a.add(b)))),
    ("subf", &[Any], Some(Any), |call, a| decimals(call, leading(a)?, a.from(1), |a, b| Ok(a.subtract(b)))),
    ("mulf", &[Any], Some(Any), |call, a| decimals(call, leading(a)?, a.from(1), |a, b| Ok(a.multiply(b)))),
    ("divf", &[Any], Some(Any), |call, a| decimals(call, leading(a)?, a.from(1), Decimal::divide)),
    ("floor", &[Any], None, |_, a| ok(to_float(a.at(0)).floor())),
    ("ceil", &[Any], None, |_, a| ok(to_float(a.at(0)).ceil())),
    ("round", &[Any, Int], Some(Float), |_, a| ok(round(a))),
];

/// Converts any value to an integer. Strings are parsed as Go literals, and fractions are truncated.
pub(super) fn to_int(value: &Value) -> i64 {
    match value.plain() {
        Value::Int(number, _) => number,
        Value::Float(number) => cut(number),
        Value::Bool(value) => value.into(),
        Value::Text(text) => {
            let text = text.to_str();
            let zeros = text.trim_end_matches('0');
            let whole = zeros.strip_suffix('.').filter(|_| zeros.len() < text.len()).unwrap_or(&text);
            parse_integer(whole).unwrap_or_default()
        }
        _ => 0,
    }
}

/// Truncates a float to an integer. Out-of-range values and infinities become `i64::MIN`, as in Go on amd64.
fn cut(number: f64) -> i64 {
    // The negation of this value, 2^63, is the first number above the range.
    let smallest = -9_223_372_036_854_775_808.0;
    if !(smallest..-smallest).contains(&number) {
        return i64::MIN;
    }
    #[expect(clippy::cast_possible_truncation, reason = "it fits, and fractions are cut off")]
    let whole = number as i64;
    whole
}

pub(super) fn to_float(value: &Value) -> f64 {
    match value.plain() {
        #[expect(clippy::cast_precision_loss, reason = "as Go converts it")]
        Value::Int(number, _) => number as f64,
        Value::Float(number) => number,
        Value::Bool(value) => f64::from(u8::from(value)),
        Value::Text(text) => parse_float(&text.to_str()).unwrap_or_default(),
        _ => 0.0,
    }
}

/// Parses a decimal integer like Go's `strconv.Atoi`.
fn decimal_integer(text: &str) -> Option<i64> {
    text.parse().ok()
}

/// Implements `toDecimal`, which parses its argument as an octal number.
fn to_decimal(call: &Call<'_>, arguments: Arguments<'_>) -> Result<Value, Error> {
    let text = call.print(arguments.all())?;
    ok(str::from_utf8(&text).ok().and_then(|text| i64::from_str_radix(text, 8).ok()).unwrap_or_default())
}

fn divisor(arguments: Arguments<'_>) -> Result<i64, Error> {
    match to_int(arguments.at(1)) {
        0 => Err("runtime error: integer divide by zero".into()),
        divisor => Ok(divisor),
    }
}

/// Returns the maximum or minimum of the arguments like Go's `math.Max` and `math.Min`, in which NaN wins.
fn extreme(arguments: Arguments<'_>, better: fn(f64, f64) -> bool) -> f64 {
    let numbers = arguments.all().iter().map(to_float);
    let choose = |best: f64, next: f64| if next.is_nan() || better(next, best) { next } else { best };
    numbers.reduce(choose).unwrap_or_default()
}

fn leading(arguments: Arguments<'_>) -> Result<Decimal, Error> {
    Decimal::new(to_float(arguments.at(0)))
}

/// Applies `operation` to the arguments in decimal arithmetic, so that 0.1 + 0.2 is exactly 0.3.
fn decimals(
    call: &Call<'_>,
    first: Decimal,
    others: &[Value],
    operation: fn(&Decimal, &Decimal) -> Result<Decimal, Error>,
) -> Result<Value, Error> {
    let mut result = first;
    for other in others {
        call.session.charge_steps(result.digits() / 8)?;
        result = operation(&result, &Decimal::new(to_float(other))?)?;
    }
    ok(result.to_float())
}

/// Implements `round VALUE PLACES [THRESHOLD]`. Fractions of at least the threshold, by default 0.5, are rounded up.
fn round(arguments: Arguments<'_>) -> f64 {
    let up = if let Value::Float(fraction) = arguments.at(2) { *fraction } else { 0.5 };
    let places = i32::try_from(arguments.int(1)).unwrap_or(i32::MAX);
    let power = 10f64.powi(places);
    let digit = power * to_float(arguments.at(0));
    let rounded = if digit.fract() >= up { digit.ceil() } else { digit.floor() };
    rounded / power
}
