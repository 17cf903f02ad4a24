//! Parses and prints durations on the command line in Go's syntax: `300ms`, `1m30s`, `0`.

use std::time::Duration;

/// Reads a duration from zero up; `None` for what is none, or below.
pub(crate) fn parse(text: &str) -> Option<Duration> {
    let nanos = curia_syntax::durations::parse_duration(text)?;
    Some(Duration::from_nanos(u64::try_from(nanos).ok()?))
}

/// A duration as Go prints it: `1m30s`.
pub(crate) fn print(duration: Duration) -> String {
    let nanos = i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX);
    curia_syntax::durations::print_duration(nanos)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_gos() {
        assert_eq!(parse("1m30s"), Some(Duration::from_secs(90)));
        assert_eq!(parse("0"), Some(Duration::ZERO));
        for wrong in ["", "5", "-1s", "1 s", "soon"] {
            assert_eq!(parse(wrong), None, "{wrong}");
        }
    }
}
