//! Parses and formats numbers, durations and strings as Go does.
//!
//! Consul parses parameters with Go's `strconv` and `time.ParseDuration` and returns their error
//! messages, which clients match on.

use std::fmt::Write;

use crate::durations::UNITS;

/// `strconv.ParseUint(text, 10, 64)`, with its error text.
pub fn parse_uint(text: &str) -> Result<u64, String> {
    let digits = !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
    let why = match text.parse() {
        Ok(number) if digits => return Ok(number),
        _ if digits => "value out of range",
        _ => "invalid syntax",
    };
    Err(format!("strconv.ParseUint: parsing {}: {why}", quote(text)))
}

/// `strconv.Atoi(text)`, with its error text.
pub fn parse_int(text: &str) -> Result<i64, String> {
    let digits = text.strip_prefix(['+', '-']).unwrap_or(text);
    let is_number = !digits.is_empty() && digits.bytes().all(|b| b.is_ascii_digit());
    let why = match text.parse() {
        Ok(number) if is_number => return Ok(number),
        _ if is_number => "value out of range",
        _ => "invalid syntax",
    };
    Err(format!("strconv.Atoi: parsing {}: {why}", quote(text)))
}

/// `strconv.ParseBool(text)`; `None` for what Go refuses.
pub fn parse_bool(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}

/// Why `time.ParseDuration(text)` refuses it, in Go's words.
pub fn duration_error(text: &str) -> String {
    let mut rest = text.strip_prefix(['-', '+']).unwrap_or(text);
    while rest.starts_with(|c: char| c.is_ascii_digit() || c == '.') {
        let tail = rest.trim_start_matches(|c: char| c.is_ascii_digit() || c == '.');
        let length = tail.find(|c: char| c.is_ascii_digit() || c == '.');
        let (unit, tail) = tail.split_at(length.unwrap_or(tail.len()));
        if unit.is_empty() {
            return format!("time: missing unit in duration {}", quote(text));
        }
        if !UNITS.iter().any(|(name, _)| *name == unit) {
            let unit = quote(unit);
            return format!("time: unknown unit {unit} in duration {}", quote(text));
        }
        rest = tail;
    }
    format!("time: invalid duration {}", quote(text))
}

/// Go's `%q`: double quotes, with Go's escapes.
pub fn quote(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + 2);
    out.push('"');
    for c in text.chars() {
        match c {
            '"' | '\\' => {
                out.push('\\');
                out.push(c);
            }
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            c if is_print(c) => out.push(c),
            c if (c as u32) < 0x80 => {
                let _ = write!(out, "\\x{:02x}", c as u32);
            }
            c if (c as u32) < 0x1_0000 => {
                let _ = write!(out, "\\u{:04x}", c as u32);
            }
            c => {
                let _ = write!(out, "\\U{:08x}", c as u32);
            }
        }
    }
    out.push('"');
    out
}

/// Go's `unicode.IsPrint`: letters, marks, numbers, punctuation, symbols and the ASCII space.
/// Rust's debug escapes are drawn from the same list; a mark is only escaped when it comes first.
pub fn is_print(c: char) -> bool {
    if c.is_ascii() {
        return (' '..='~').contains(&c);
    }
    let mut text = [b'a'; 5];
    let length = 1 + c.encode_utf8(&mut text[1..]).len();
    std::str::from_utf8(&text[..length]).is_ok_and(|text| text.escape_debug().count() == 2)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::durations::{parse_duration, print_duration, without_days};

    #[test]
    fn durations_are_printed_as_go_does() {
        for (nanos, text) in [
            (0, "0s"),
            (1, "1ns"),
            (1_500, "1.5\u{b5}s"),
            (150_000_000, "150ms"),
            (1_500_000_000, "1.5s"),
            (10_000_000_000, "10s"),
            (90_000_000_000, "1m30s"),
            (60_000_000_000, "1m0s"),
            (3_600_000_000_000, "1h0m0s"),
            (86_400_000_000_000, "24h0m0s"),
            (-5_000_000_000, "-5s"),
        ] {
            assert_eq!(print_duration(nanos), text);
            assert_eq!(parse_duration(text), Some(nanos));
        }
    }

    #[test]
    fn durations_are_refused_in_gos_words() {
        for (text, error) in [
            ("abc", r#"time: invalid duration "abc""#),
            ("", r#"time: invalid duration """#),
            ("15", r#"time: missing unit in duration "15""#),
            ("1h30", r#"time: missing unit in duration "1h30""#),
            ("1w", r#"time: unknown unit "w" in duration "1w""#),
            ("9999999h", r#"time: invalid duration "9999999h""#),
        ] {
            assert_eq!(
                (parse_duration(text), &*duration_error(text)),
                (None, error)
            );
        }
    }

    #[test]
    fn numbers_are_refused_in_gos_words() {
        assert_eq!(parse_uint("18446744073709551615"), Ok(u64::MAX));
        for (text, error) in [
            ("abc", r#"strconv.ParseUint: parsing "abc": invalid syntax"#),
            ("", r#"strconv.ParseUint: parsing "": invalid syntax"#),
            ("-1", r#"strconv.ParseUint: parsing "-1": invalid syntax"#),
            ("+1", r#"strconv.ParseUint: parsing "+1": invalid syntax"#),
            (
                "18446744073709551616",
                r#"strconv.ParseUint: parsing "18446744073709551616": value out of range"#,
            ),
            (
                "a\"\n\u{7}",
                r#"strconv.ParseUint: parsing "a\"\n\x07": invalid syntax"#,
            ),
        ] {
            assert_eq!(parse_uint(text), Err(error.to_string()));
        }
    }

    #[test]
    fn durations_are_gos() {
        for (text, nanos) in [
            ("0", Some(0)),
            ("10s", Some(10_000_000_000)),
            ("1m30s", Some(90_000_000_000)),
            ("1.5h", Some(5_400_000_000_000)),
            ("300ms", Some(300_000_000)),
            ("-2us", Some(-2_000)),
            ("+5ns", Some(5)),
            (".5s", Some(500_000_000)),
            ("", None),
            ("-", None),
            ("5", None),
            ("s", None),
            (".s", None),
            ("1w", None),
            ("1.2.3s", None),
            ("10 s", None),
            ("9999999999h", None),
        ] {
            assert_eq!(parse_duration(text), nanos, "{text:?}");
        }
    }

    #[test]
    fn days_are_read_and_are_stored_as_hours() {
        for (text, stored) in [
            ("7d", "168h0m0s"),
            ("1.5d30m", "36h30m0s"),
            ("90m", "90m"),
            ("7days", "7days"),
        ] {
            assert_eq!(without_days(text), stored);
            assert_eq!(parse_duration(text), parse_duration(stored));
        }
    }

    #[test]
    fn only_zero_is_read_as_zero() {
        for (text, nanos) in [("0.1ns", 1), ("-0.0000000001s", -1), ("0.0s0h", 0)] {
            assert_eq!(parse_duration(text), Some(nanos), "{text}");
        }
    }

    /// Durations are parsed with integer arithmetic. Floating point would turn `1.000001ms` into
    /// 1,000,000 ns, make `1.001s` a nanosecond short, and reject or round Go's longest durations.
    #[test]
    fn durations_are_exact() {
        for (text, nanos) in [
            ("0000000000001000001ns", Some(1_000_001)),
            ("1.000001ms", Some(1_000_001)),
            ("1.001s", Some(1_001_000_000)),
            ("4.35s", Some(4_350_000_000)),
            ("0.1234567891234567891234h", Some(444_444_440_844)),
            ("9007199254740993ns", Some(9_007_199_254_740_993)),
            ("9223372036854775807ns", Some(i64::MAX)),
            ("9223372036854775808ns", None),
            ("-9223372036854775808ns", Some(i64::MIN)),
            ("-9223372036854775809ns", None),
            ("99999999999999999999999s", None),
        ] {
            assert_eq!(parse_duration(text), nanos, "{text:?}");
        }
        for nanos in [i64::MAX, i64::MIN, -1, 1_000_001, 3_599_999_999_999] {
            assert_eq!(parse_duration(&print_duration(nanos)), Some(nanos));
        }
    }

    #[test]
    fn printable_is_what_go_calls_printable() {
        for c in [
            'a',
            ' ',
            '~',
            '\u{e9}',
            '\u{4e2d}',
            '\u{1f600}',
            '\u{301}',
            '\u{fffd}',
        ] {
            assert!(is_print(c), "{c:?}");
        }
        for c in [
            '\0', '\n', '\u{7f}', '\u{a0}', '\u{200b}', '\u{2028}', '\u{feff}', '\u{e000}',
        ] {
            assert!(!is_print(c), "{c:?}");
        }
    }
}
