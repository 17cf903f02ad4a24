//! Parses the TTL of a key, in a parameter or in an operation of a transaction.

use std::time::Duration;

use curia_syntax::{durations::parse_duration, go_compat::quote};
use wire::{Ttl, TxnVerb};

/// The TTL that `text` gives to `verb`: a duration, `keep`, or 0 for none. `name` is that of its parameter or field.
pub(crate) fn parse(name: &str, text: &str, verb: TxnVerb) -> Result<Ttl, String> {
    // A put with a computed TTL of 0 must not make a key that stays for ever.
    let may_remove = matches!(verb, TxnVerb::Expire | TxnVerb::Add);
    let may_keep = matches!(verb, TxnVerb::SetTtl | TxnVerb::CasTtl | TxnVerb::Add);
    // The plus of `ttl=+1h` is decoded as a space.
    let ttl = match parse_duration(text.trim_ascii()) {
        Some(0) => may_remove.then_some(Ttl::None),
        Some(nanos @ 1..) => Ttl::from_duration(Duration::from_nanos(nanos as u64)),
        _ => (may_keep && text == "keep").then_some(Ttl::Keep),
    };
    ttl.ok_or_else(|| {
        let for_none = if may_remove {
            ", or 0 to remove the TTL"
        } else {
            ""
        };
        format!(
            "Invalid {name} {}: give a duration from 1s to 365d, with the unit s, m, h or d{for_none}",
            quote(text)
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_verb_takes_its_ttls() {
        use TxnVerb::{Add, Append, Expire, SetTtl};
        for (verb, text, expected) in [
            (SetTtl, "1s", Some(Ttl::Ms(1000))),
            (SetTtl, "8760h", Some(Ttl::Ms(365 * 86_400_000))),
            (SetTtl, "7d", Some(Ttl::Ms(7 * 86_400_000))),
            (SetTtl, "366d", None),
            (Expire, "0.1ns", None),
            (Add, "-0.1ns", None),
            (SetTtl, "keep", Some(Ttl::Keep)),
            (SetTtl, "999ms", None),
            (SetTtl, "8760h1ms", None),
            (SetTtl, "-5s", None),
            (SetTtl, "30", None),
            (SetTtl, "", None),
            (SetTtl, "0", None),
            (Append, "0s", None),
            (Append, "keep", None),
            (Expire, "keep", None),
            (Expire, "0", Some(Ttl::None)),
            (Add, "0s", Some(Ttl::None)),
        ] {
            assert_eq!(parse("ttl", text, verb).ok(), expected, "{verb:?} {text}");
        }
    }
}
