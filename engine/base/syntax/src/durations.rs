//! Parses and formats durations as Go does, and also reads days.
//!
//! Records store durations in Go's text form; Consul's snapshot archives store nanoseconds. Consul and release 0.10 know
//! no days, so a text passes [`without_days`] before it is stored.

use std::borrow::Cow;

/// Nanoseconds of each unit.
pub(crate) const UNITS: [(&str, u64); 9] = [
    ("ns", 1),
    ("us", 1_000),
    ("\u{b5}s", 1_000),
    ("\u{3bc}s", 1_000),
    ("ms", 1_000_000),
    ("s", 1_000_000_000),
    ("m", 60 * 1_000_000_000),
    ("h", 3600 * 1_000_000_000),
    ("d", 24 * 3600 * 1_000_000_000),
];

/// `time.ParseDuration(text)`: signed decimal numbers with units, such as `1m30s`, `1.5h` or `7d`.
/// In nanoseconds; `None` if it is malformed or too long. Whole numbers are exact, as Go's.
///
/// Unlike Go's, it does not round a duration down to 0, which often means "for ever".
pub fn parse_duration(text: &str) -> Option<i64> {
    let (negative, mut rest) = match text.as_bytes().first()? {
        b'-' => (true, &text[1..]),
        b'+' => (false, &text[1..]),
        _ => (false, text),
    };
    if rest == "0" {
        return Some(0);
    }
    if rest.is_empty() {
        return None;
    }
    let mut nanos = 0_u64;
    while !rest.is_empty() {
        let (whole, tail) = split_digits(rest);
        let (fraction, tail) = match tail.strip_prefix('.') {
            Some(tail) => split_digits(tail),
            None => ("", tail),
        };
        if whole.is_empty() && fraction.is_empty() {
            return None;
        }
        let unit_len = tail
            .find(|c: char| c.is_ascii_digit() || c == '.')
            .unwrap_or(tail.len());
        let (unit, tail) = tail.split_at(unit_len);
        let scale = UNITS.iter().find(|(name, _)| *name == unit)?.1;
        let whole: u64 = match whole {
            "" => 0,
            digits => digits.parse().ok()?,
        };
        let one = whole
            .checked_mul(scale)?
            .checked_add(part_of(fraction, scale))?;
        nanos = nanos.checked_add(one)?;
        rest = tail;
    }
    if nanos == 0 && text.contains(|digit| matches!(digit, '1'..='9')) {
        nanos = 1;
    }
    match negative {
        true => 0_i64.checked_sub_unsigned(nanos),
        false => nanos.try_into().ok(),
    }
}

/// Whether `text` is a duration with the unit `d`.
pub fn has_days(text: &str) -> bool {
    text.contains('d') && parse_duration(text).is_some()
}

/// `text` in hours if it [has days](has_days), and otherwise unchanged.
pub fn without_days(text: &str) -> Cow<'_, str> {
    match parse_duration(text) {
        Some(nanos) if has_days(text) => print_duration(nanos).into(),
        _ => text.into(),
    }
}

fn split_digits(text: &str) -> (&str, &str) {
    let length = text.bytes().take_while(u8::is_ascii_digit).count();
    text.split_at(length)
}

/// The decimal fraction `digits` of a unit of `scale` nanoseconds, rounded down. Only the first 18 digits count, which
/// is far below a nanosecond.
fn part_of(digits: &str, scale: u64) -> u64 {
    let counted = &digits[..digits.len().min(18)];
    let numerator = counted
        .bytes()
        .fold(0, |sum: u128, digit| 10 * sum + u128::from(digit - b'0'));
    let part = numerator * u128::from(scale) / 10_u128.pow(counted.len() as u32);
    u64::try_from(part).expect("less than the unit")
}

/// `time.Duration.String()`: `1m30s`, `1.5s`, `24h0m0s`, `150ms`.
pub fn print_duration(nanos: i64) -> String {
    let sign = if nanos < 0 { "-" } else { "" };
    let nanos = nanos.unsigned_abs();
    let fraction = |unit: u64| {
        let text = format!(
            "{}.{:0width$}",
            nanos / unit,
            nanos % unit,
            width = unit.ilog10() as usize
        );
        text.trim_end_matches('0').trim_end_matches('.').to_owned()
    };
    let text = match nanos {
        0 => "0s".to_owned(),
        1..1_000 => format!("{nanos}ns"),
        1_000..1_000_000 => fraction(1_000) + "\u{b5}s",
        1_000_000..1_000_000_000 => fraction(1_000_000) + "ms",
        _ => {
            let seconds = nanos / 1_000_000_000;
            let (hours, minutes) = (seconds / 3600, seconds / 60 % 60);
            let rest = nanos - (hours * 3600 + minutes * 60) * 1_000_000_000;
            let rest = format!("{}.{:09}", rest / 1_000_000_000, rest % 1_000_000_000);
            let rest = rest.trim_end_matches('0').trim_end_matches('.');
            match (hours, minutes) {
                (0, 0) => format!("{rest}s"),
                (0, _) => format!("{minutes}m{rest}s"),
                _ => format!("{hours}h{minutes}m{rest}s"),
            }
        }
    };
    format!("{sign}{text}")
}
