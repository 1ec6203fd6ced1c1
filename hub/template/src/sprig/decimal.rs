//! Arbitrary-precision decimal arithmetic for `addf`, `subf`, `mulf` and `divf`.
//!
//! It matches `shopspring/decimal`, which Sprig uses: results are exact, except that quotients have 16 decimal places.

use std::cmp::Ordering;

use crate::go::Error;

/// The number of decimal places in a quotient.
const QUOTIENT_PLACES: i32 = 16;

/// A decimal number with the value `digits * 10^exponent`. Digits are stored least significant first, without leading
/// zeros.
#[derive(Clone, Debug)]
pub(super) struct Decimal {
    negative: bool,
    digits: Vec<u8>,
    exponent: i32,
}

impl Decimal {
    /// Converts a float to the shortest decimal that represents it.
    pub(super) fn new(value: f64) -> Result<Self, Error> {
        if !value.is_finite() {
            return Err(format!("Cannot create a Decimal from {}", crate::go::format_float(value, 'g', None)).into());
        }
        let text = format!("{:e}", value.abs());
        let (mantissa, exponent) = text.split_once('e').unwrap_or((&text, "0"));
        let places = mantissa.split_once('.').map_or(0, |(_, fraction)| fraction.len());
        let exponent = exponent.parse::<i32>().unwrap_or_default() - i32::try_from(places).unwrap_or_default();
        let digits = mantissa.bytes().rev().filter(u8::is_ascii_digit).map(|digit| digit - b'0').collect();
        Ok(Self { negative: value < 0.0, digits, exponent }.trimmed())
    }

    pub(super) fn digits(&self) -> usize {
        self.digits.len()
    }

    fn trimmed(mut self) -> Self {
        while self.digits.last() == Some(&0) {
            self.digits.pop();
        }
        self
    }

    fn is_zero(&self) -> bool {
        self.digits.is_empty()
    }

    /// Returns the digits rescaled to the lower `exponent`.
    fn shifted(&self, exponent: i32) -> Vec<u8> {
        let zeros = usize::try_from(self.exponent - exponent).unwrap_or_default();
        [vec![0; if self.is_zero() { 0 } else { zeros }], self.digits.clone()].concat()
    }

    pub(super) fn add(&self, other: &Self) -> Self {
        let exponent = self.exponent.min(other.exponent);
        let (first, second) = (self.shifted(exponent), other.shifted(exponent));
        if self.negative == other.negative {
            return Self { negative: self.negative, digits: sum(&first, &second), exponent };
        }
        let (negative, digits) = match compare(&first, &second) {
            Ordering::Less => (other.negative, difference(&second, &first)),
            _ => (self.negative, difference(&first, &second)),
        };
        Self { negative, digits, exponent }.trimmed()
    }

    pub(super) fn subtract(&self, other: &Self) -> Self {
        self.add(&Self { negative: !other.negative, ..other.clone() })
    }

    pub(super) fn multiply(&self, other: &Self) -> Self {
        let mut sums = vec![0u64; self.digits.len() + other.digits.len()];
        for (shift, digit) in self.digits.iter().enumerate() {
            for (place, factor) in sums.iter_mut().skip(shift).zip(&other.digits) {
                *place += u64::from(*digit) * u64::from(*factor);
            }
        }
        let mut carry = 0;
        let digit = |sum: u64| {
            let sum = sum + carry;
            carry = sum / 10;
            u8::try_from(sum % 10).unwrap_or_default()
        };
        let digits = sums.into_iter().map(digit).collect();
        let exponent = self.exponent.saturating_add(other.exponent);
        Self { negative: self.negative != other.negative, digits, exponent }.trimmed()
    }

    /// Divides by `other`, rounding to 16 decimal places. The divisor comes from a float, so it has at most 17 digits.
    pub(super) fn divide(&self, other: &Self) -> Result<Self, Error> {
        if other.is_zero() {
            return Err("decimal division by 0".into());
        }
        let divisor = other.digits.iter().rev().fold(0u128, |number, digit| number * 10 + u128::from(*digit));
        // The number of decimal places needed from dividing the digits. If it is negative, that many digits are
        // dropped.
        let places = self.exponent - other.exponent + QUOTIENT_PLACES;
        let zeros = usize::try_from(places).unwrap_or_default();
        let mut rest = 0u128;
        let mut quotient: Vec<u8> = Vec::with_capacity(self.digits.len() + zeros);
        for digit in self.digits.iter().rev().copied().chain(std::iter::repeat_n(0, zeros)) {
            rest = rest * 10 + u128::from(digit);
            quotient.push(u8::try_from(rest / divisor).unwrap_or_default());
            rest %= divisor;
        }
        quotient.reverse();
        let dropped = usize::try_from(-places).unwrap_or_default();
        let up =
            if dropped == 0 { rest * 2 >= divisor } else { quotient.get(dropped - 1).is_some_and(|digit| *digit >= 5) };
        let kept = quotient.get(dropped..).unwrap_or_default();
        let digits = if up { sum(kept, &[1]) } else { kept.to_vec() };
        Ok(Self { negative: self.negative != other.negative, digits, exponent: -QUOTIENT_PLACES }.trimmed())
    }

    /// Converts to the nearest float.
    pub(super) fn to_float(&self) -> f64 {
        if self.is_zero() {
            return 0.0;
        }
        let sign = if self.negative { "-" } else { "" };
        let digits: String = self.digits.iter().rev().map(|digit| char::from(b'0' + digit)).collect();
        format!("{sign}{digits}e{}", self.exponent).parse().unwrap_or_default()
    }
}

fn compare(first: &[u8], second: &[u8]) -> Ordering {
    first.len().cmp(&second.len()).then_with(|| first.iter().rev().cmp(second.iter().rev()))
}

fn sum(first: &[u8], second: &[u8]) -> Vec<u8> {
    let mut carry = 0;
    let digits = first.len().max(second.len());
    let mut sum: Vec<u8> = (0..digits)
        .map(|place| {
            let digit = first.get(place).unwrap_or(&0) + second.get(place).unwrap_or(&0) + carry;
            carry = digit / 10;
            digit % 10
        })
        .collect();
    if carry > 0 {
        sum.push(carry);
    }
    sum
}

/// Subtracts the digit sequence `smaller` from `larger`.
fn difference(larger: &[u8], smaller: &[u8]) -> Vec<u8> {
    let mut borrow = 0;
    let subtract = |(place, digit): (usize, &u8)| {
        let taken = smaller.get(place).unwrap_or(&0) + borrow;
        borrow = u8::from(*digit < taken);
        digit + 10 * borrow - taken
    };
    larger.iter().enumerate().map(subtract).collect()
}
