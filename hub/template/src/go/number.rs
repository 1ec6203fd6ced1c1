//! Parses Go number literals (`strconv` with base 0): `0x1F`, `0b1`, `0o7`, `017`, `1_000`, `1e3`, `0x1p-2`, `'a'`.

use std::borrow::Cow;

use super::quote::{Unit, quoted, unquoted_unit};

/// A number literal and its value in each type that can represent it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Number<'l> {
    pub(super) literal: &'l str,
    /// The value as a signed integer, if it is representable.
    pub(super) int: Option<i64>,
    /// The value as an unsigned integer, if it is representable.
    pub(super) unsigned: Option<u64>,
    pub(super) float: f64,
}

impl<'l> Number<'l> {
    /// Parses a number literal or a single-quoted character literal.
    pub(super) fn read(literal: &'l str) -> Result<Self, String> {
        if literal.starts_with('\'') {
            return Self::character(literal);
        }
        // Fast path for small decimal integers. A leading zero is a base prefix.
        let is_plain = literal == "0" || literal.starts_with(|first| matches!(first, '1'..='9'));
        match literal.parse::<u32>().ok().filter(|_| is_plain) {
            Some(number) => {
                Ok(Self { literal, int: Some(number.into()), unsigned: Some(number.into()), float: number.into() })
            }
            None => Self::parse(literal),
        }
    }

    /// Returns whether the literal's default type is `float64` rather than `int`.
    pub(super) fn is_float(&self) -> bool {
        let literal = self.literal;
        let hexadecimal = matches!(literal.as_bytes(), [b'0', b'x' | b'X', _, ..]) && !literal.contains(['p', 'P']);
        !hexadecimal && !literal.starts_with('\'') && literal.contains(['.', 'e', 'E', 'p', 'P'])
    }

    /// Parses a single-quoted character literal.
    fn character(literal: &'l str) -> Result<Self, String> {
        let inside = literal.get(1..).unwrap_or_default();
        let (unit, after) = unquoted_unit(inside, '\'').ok_or("invalid syntax")?;
        if after != "'" {
            return Err(format!("malformed character constant: {literal}"));
        }
        let number = match unit {
            Unit::Byte(byte) => u32::from(byte),
            Unit::Char(next) => u32::from(next),
        };
        Ok(Self { literal, int: Some(number.into()), unsigned: Some(number.into()), float: number.into() })
    }

    fn parse(literal: &'l str) -> Result<Self, String> {
        if literal.ends_with('i') {
            return Err(format!("complex numbers are not supported: {literal}"));
        }
        let int = parse_integer(literal);
        let unsigned = if int == Some(0) { Some(0) } else { integer(literal) };
        let mut number = Self { literal, int, unsigned, float: 0.0 };
        if let Some(int) = int {
            number.float = int as f64;
        } else if let Some(unsigned) = unsigned {
            number.float = unsigned as f64;
        } else {
            let float = float(literal).ok_or_else(|| format!("illegal number syntax: {}", quoted(literal)))?;
            if !literal.contains(['.', 'e', 'E', 'p', 'P']) {
                return Err(format!("integer overflow: {}", quoted(literal)));
            }
            number.float = float;
            number.int = whole(float);
            number.unsigned = number.int.and_then(|int| u64::try_from(int).ok());
        }
        Ok(number)
    }
}

/// Converts `float` to an integer if it has no fraction and is in range.
fn whole(float: f64) -> Option<i64> {
    // 2^63 is the first float that no longer fits.
    let fits = float.fract() == 0.0 && (-9_223_372_036_854_775_808.0..9_223_372_036_854_775_808.0).contains(&float);
    #[expect(clippy::cast_possible_truncation, reason = "a whole number in range")]
    fits.then_some(float as i64)
}

/// Parses a signed integer like Go's `strconv.ParseInt` with base 0.
pub(crate) fn parse_integer(text: &str) -> Option<i64> {
    let magnitude = i128::from(integer(text.strip_prefix(['-', '+']).unwrap_or(text))?);
    i64::try_from(if text.starts_with('-') { -magnitude } else { magnitude }).ok()
}

/// Parses a float like Go's `strconv.ParseFloat`.
pub(crate) fn parse_float(text: &str) -> Option<f64> {
    let magnitude = match text.strip_prefix(['-', '+']).unwrap_or(text).to_ascii_lowercase().as_str() {
        "inf" | "infinity" => f64::INFINITY,
        "nan" => f64::NAN,
        _ => return float(text),
    };
    Some(if text.starts_with('-') { -magnitude } else { magnitude })
}

/// Parses an unsigned integer like Go's `strconv.ParseUint` with base 0.
fn integer(text: &str) -> Option<u64> {
    let lower = text.to_ascii_lowercase();
    let (radix, digits) = match lower.as_bytes() {
        [b'0', b'x', _, ..] => (16, lower.get(2..)?),
        [b'0', b'b', _, ..] => (2, lower.get(2..)?),
        [b'0', b'o', _, ..] => (8, lower.get(2..)?),
        [b'0', _, ..] => (8, lower.get(1..)?),
        _ => (10, lower.as_str()),
    };
    let digits = if digits.contains('_') { separated(digits, digits.len() < lower.len())? } else { digits.into() };
    // Check the digits first, because `from_str_radix` would accept a sign.
    digits.bytes().all(|digit| digit.is_ascii_alphanumeric()).then(|| u64::from_str_radix(&digits, radix).ok())?
}

/// Removes the underscores from a number. Returns `None` unless each one is between digits or follows the base prefix.
fn separated(text: &str, prefixed: bool) -> Option<Cow<'_, str>> {
    let mut before = prefixed;
    let mut bytes = text.bytes().peekable();
    while let Some(byte) = bytes.next() {
        if byte == b'_' && !(before && bytes.peek().is_some_and(u8::is_ascii_hexdigit)) {
            return None;
        }
        before = byte.is_ascii_hexdigit();
    }
    Some(text.replace('_', "").into())
}

/// Parses a finite decimal or hexadecimal float. `inf` and `nan` are rejected.
fn float(text: &str) -> Option<f64> {
    let lower = text.to_ascii_lowercase();
    let unsigned = lower.trim_start_matches(['+', '-']);
    let magnitude = if let Some(hexadecimal) = unsigned.strip_prefix("0x") {
        hexadecimal_float(&separated(hexadecimal, true)?)?
    } else if unsigned.starts_with(|first: char| first.is_ascii_digit() || first == '.') {
        separated(unsigned, false)?.parse::<f64>().ok().filter(|float| float.is_finite())?
    } else {
        return None;
    };
    Some(if lower.starts_with('-') { -magnitude } else { magnitude })
}

/// Parses a hexadecimal float without its `0x` prefix, such as `1.8p3`. The result is exact for mantissas of up to 53
/// bits.
fn hexadecimal_float(text: &str) -> Option<f64> {
    let (digits, exponent) = text.split_once('p')?;
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let mantissa = u64::from_str_radix(&[whole, fraction].concat(), 16).ok()?;
    let exponent = exponent.parse::<i32>().ok()?;
    let shift = exponent.checked_sub(i32::try_from(fraction.len()).ok()?.checked_mul(4)?)?;
    Some(mantissa as f64 * 2f64.powi(shift)).filter(|float| float.is_finite())
}
