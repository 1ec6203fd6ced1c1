//! Parses and formats Go durations such as `1h30m0.5s`.

use crate::go::{Error, quoted};

/// The number of nanoseconds in a second.
pub(super) const SECOND: i64 = 1_000_000_000;

const UNITS: [(&str, u64); 8] = [
    ("ns", 1),
    ("us", 1_000),
    ("µs", 1_000),
    ("μs", 1_000),
    ("ms", 1_000_000),
    ("s", 1_000_000_000),
    ("m", 60_000_000_000),
    ("h", 3_600_000_000_000),
];

/// Parses a duration such as `1h30m` to nanoseconds, like Go's `time.ParseDuration`.
pub(super) fn parse_duration(text: &str) -> Result<i64, Error> {
    let invalid = || Error::from(format!("time: invalid duration {}", quoted(text)));
    let negative = text.starts_with('-');
    let mut rest = text.strip_prefix(['-', '+']).unwrap_or(text);
    if rest == "0" {
        return Ok(0);
    }
    if rest.is_empty() {
        return Err(invalid());
    }
    let mut total = 0u64;
    while !rest.is_empty() {
        let digits = |text: &str| text.bytes().take_while(u8::is_ascii_digit).count();
        let (whole, after) = rest.split_at(digits(rest));
        let (fraction, after) = match after.strip_prefix('.') {
            Some(after) => after.split_at(digits(after)),
            None => ("", after),
        };
        if whole.is_empty() && fraction.is_empty() {
            return Err(invalid());
        }
        let (unit, after) =
            after.split_at(after.find(|next: char| next == '.' || next.is_ascii_digit()).unwrap_or(after.len()));
        if unit.is_empty() {
            return Err(format!("time: missing unit in duration {}", quoted(text)).into());
        }
        let Some((_, size)) = UNITS.iter().find(|(name, _)| *name == unit) else {
            return Err(format!("time: unknown unit {} in duration {}", quoted(unit), quoted(text)).into());
        };
        let whole = if whole.is_empty() { 0 } else { whole.parse::<u64>().map_err(|_| invalid())? };
        let part = format!("0.{fraction}0").parse::<f64>().unwrap_or_default();
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "less than a unit")]
        let part = (part * *size as f64) as u64;
        let sum =
            whole.checked_mul(*size).and_then(|whole| whole.checked_add(part)).and_then(|sum| total.checked_add(sum));
        total = sum.filter(|sum| *sum <= 1 << 63).ok_or_else(invalid)?;
        rest = after;
    }
    let nanoseconds = i64::try_from(total);
    if negative { Ok(0i64.wrapping_sub_unsigned(total)) } else { nanoseconds.map_err(|_| invalid()) }
}

/// Formats a duration as Go does, such as `1h0m5s`, `1.5s`, `20ms` or `0s`.
pub(super) fn text(nanoseconds: i64) -> String {
    let sign = if nanoseconds < 0 { "-" } else { "" };
    let total = nanoseconds.unsigned_abs();
    let second = SECOND.unsigned_abs();
    if total == 0 {
        return "0s".to_owned();
    }
    if total < second {
        let (size, unit) = match total {
            ..1_000 => (1, "ns"),
            1_000..1_000_000 => (1_000, "µs"),
            _ => (1_000_000, "ms"),
        };
        return format!("{sign}{}{unit}", decimal(total, size));
    }
    let (minutes, rest) = (total / second / 60, total % (60 * second));
    let seconds = decimal(rest, second);
    match (minutes / 60, minutes % 60) {
        (0, 0) => format!("{sign}{seconds}s"),
        (0, minutes) => format!("{sign}{minutes}m{seconds}s"),
        (hours, minutes) => format!("{sign}{hours}h{minutes}m{seconds}s"),
    }
}

/// Formats `number / size` as a decimal without trailing zeros. `size` must be a power of ten.
fn decimal(number: u64, size: u64) -> String {
    let places = size.ilog10() as usize;
    let fraction = format!("{:0places$}", number % size);
    let fraction = fraction.trim_end_matches('0');
    let point = if fraction.is_empty() || places == 0 { "" } else { "." };
    format!("{}{point}{}", number / size, if point.is_empty() { "" } else { fraction })
}

/// Formats a duration in its largest unit only, such as `3d` or `2mo`, for `durationRound`.
pub(super) fn rounded(nanoseconds: i64) -> String {
    let seconds = SECOND.unsigned_abs();
    let total = nanoseconds.unsigned_abs();
    let units = [(31_536_000, "y"), (2_592_000, "mo"), (86_400, "d"), (3_600, "h"), (60, "m"), (1, "s")];
    let unit = units.iter().find(|(size, _)| total > size * seconds);
    unit.map_or_else(|| "0s".to_owned(), |(size, name)| format!("{}{name}", total / (size * seconds)))
}
