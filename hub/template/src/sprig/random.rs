//! Sprig's random functions. They use the rendering's seed, so the same seed always produces the same values.

use super::{
    Entry,
    encoding::{BASE64, encode},
    int, ok,
};
use crate::go::{
    Arguments, Call, Error,
    Type::{Int, Text as T},
    Value,
};

pub(super) const TABLE: &[Entry] = &[
    ("randAlphaNum", &[Int], None, |call, a| characters(call, a, |byte| byte.is_ascii_alphanumeric())),
    ("randAlpha", &[Int], None, |call, a| characters(call, a, |byte| byte.is_ascii_alphabetic())),
    ("randNumeric", &[Int], None, |call, a| characters(call, a, |byte| byte.is_ascii_digit())),
    ("randAscii", &[Int], None, |call, a| characters(call, a, |byte| matches!(byte, b' '..=b'~'))),
    ("randBytes", &[Int], None, |call, a| ok(encode(&bytes(call, a.int(0))?, BASE64))),
    ("randInt", &[Int, Int], None, number),
    ("shuffle", &[T], None, shuffle),
    ("uuidv4", &[], None, uuid),
];

fn bytes(call: &Call<'_>, count: i64) -> Result<Vec<u8>, Error> {
    let count = usize::try_from(count).map_err(|_| "runtime error: makeslice: len out of range")?;
    call.session.charge_text(count)?;
    let mut bytes = vec![0; count];
    call.session.random(&mut bytes)?;
    Ok(bytes)
}

/// Returns a random string of the requested length, drawn uniformly from the printable ASCII characters in `class`.
fn characters(call: &Call<'_>, arguments: Arguments<'_>, class: fn(&u8) -> bool) -> Result<Value, Error> {
    let choices: Vec<u8> = (b' '..=b'~').filter(class).collect();
    let count = usize::try_from(arguments.int(0)).unwrap_or_default();
    call.session.charge_text(count)?;
    let text: Result<Vec<u8>, Error> =
        (0..count).map(|_| Ok(choices.get(below(call, choices.len())?).copied().unwrap_or_default())).collect();
    ok(text?)
}

/// Returns a uniformly distributed random number below `bound`.
fn below(call: &Call<'_>, bound: usize) -> Result<usize, Error> {
    let mut bytes = [0; 8];
    call.session.random(&mut bytes)?;
    // Take the high half of the product. The bias is negligible because no bound is close to 2^64.
    let product = u128::from(u64::from_le_bytes(bytes)) * bound as u128;
    Ok(usize::try_from(product >> 64).unwrap_or_default())
}

fn number(call: &Call<'_>, arguments: Arguments<'_>) -> Result<Value, Error> {
    let (low, high) = (arguments.int(0), arguments.int(1));
    let range = high.checked_sub(low).and_then(|range| usize::try_from(range).ok()).filter(|range| *range > 0);
    let drawn = below(call, range.ok_or("invalid argument to Intn")?)?;
    Ok(int(low.saturating_add(i64::try_from(drawn).unwrap_or_default())))
}

fn shuffle(call: &Call<'_>, arguments: Arguments<'_>) -> Result<Value, Error> {
    let mut text: Vec<char> = arguments.text(0).chars().collect();
    call.session.charge_steps(text.len())?;
    for last in (1..text.len()).rev() {
        text.swap(last, below(call, last + 1)?);
    }
    ok(text.into_iter().collect::<String>())
}

fn uuid(call: &Call<'_>, _: Arguments<'_>) -> Result<Value, Error> {
    let mut bytes = [0; 16];
    call.session.random(&mut bytes)?;
    // Version 4 and variant 1 of RFC 9562.
    let number = u128::from_be_bytes(bytes) & !(0xf << 76 | 0x3 << 62) | 0x4 << 76 | 0x2 << 62;
    let digits = format!("{number:032x}");
    let group = |range: std::ops::Range<usize>| digits.get(range).unwrap_or_default();
    ok([group(0..8), group(8..12), group(12..16), group(16..20), group(20..32)].join("-"))
}
