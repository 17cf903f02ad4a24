//! Checks and decodes a request path.
//!
//! The steps are Consul's: the path must be printable, then it must be clean (Go's `ServeMux` answers `//`,
//! `/./` and `/../` with `301`), and only then is it percent-decoded; `%2F` decodes into the key. The common
//! case, a clean path without escapes, takes one scan and no allocation.
//!
//! Unlike in Consul, a request that removes something may have an unprintable path: a request body or a restore can
//! store such a name, and whatever is stored must be removable. So may any request with `?unprintable`, by which the
//! dashboard opens such names.

use std::borrow::Cow;

use curia_syntax::go_compat::is_print;
use http::Uri;

/// What precedes a key in a path.
pub(crate) const KEYS: &[u8] = b"/v1/kv/";

/// Why a path is not served.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Unserved {
    /// No route has it.
    Unknown {
        /// Below `/v1/`.
        v1: bool,
    },
    /// The path is not clean; this is its redirect target.
    Moved(String),
    /// The path has unprintable characters.
    Unprintable,
    /// The path is not UTF-8, which its family requires.
    NotText,
    /// A `%` without two hexadecimal digits: the text around it.
    BadEscape(String),
}

/// Whether a request has `?unprintable`.
pub(crate) fn allows_unprintable(target: &Uri) -> bool {
    let query = target.query().unwrap_or_default();
    query.split('&').any(|name| name == "unprintable")
}

/// Decodes a path without a query. `may_be_unprintable` gets the decoded path.
#[inline]
pub(crate) fn parse(
    path: &str,
    may_be_unprintable: impl Fn(&[u8]) -> bool,
) -> Result<Cow<'_, [u8]>, Unserved> {
    if is_ordinary(path.as_bytes()) {
        return Ok(Cow::Borrowed(path.as_bytes()));
    }
    let decoded = decode(path).map_err(|at| {
        let end = (at + 3).min(path.len());
        Unserved::BadEscape(String::from_utf8_lossy(&path.as_bytes()[at..end]).into())
    })?;
    if !printable(&decoded) && !may_be_unprintable(&decoded) {
        return Err(Unserved::Unprintable);
    }
    clean(path).map_or(Ok(decoded), |clean| Err(Unserved::Moved(clean)))
}

/// Whether a path is clean, printable ASCII without escapes. The loop has no branch, so it is vectorised.
fn is_ordinary(path: &[u8]) -> bool {
    let [b'/', rest @ ..] = path else {
        return false;
    };
    path.iter().zip(rest).fold(true, |is, (&before, &byte)| {
        let is_dirty = (before == b'/') & ((byte == b'/') | (byte == b'.'));
        is & (byte.wrapping_sub(b' ') <= b'~' - b' ') & (byte != b'%') & !is_dirty
    })
}

/// Undoes percent-encoding. `Err` is the offset of a `%` that two hexadecimal digits do not follow.
fn decode(path: &str) -> Result<Cow<'_, [u8]>, usize> {
    let bytes = path.as_bytes();
    let mut from = 0;
    while let Some(at) = bytes[from..].iter().position(|b| *b == b'%') {
        let at = from + at;
        let digits = bytes.get(at + 1..at + 3).ok_or(at)?;
        if !digits.iter().all(u8::is_ascii_hexdigit) {
            return Err(at);
        }
        from = at + 3;
    }
    Ok(match from {
        0 => Cow::Borrowed(bytes),
        _ => percent_encoding::percent_decode(bytes).into(),
    })
}

fn printable(path: &[u8]) -> bool {
    path.iter().all(|b| (b' '..=b'~').contains(b))
        || String::from_utf8_lossy(path).chars().all(is_print)
}

/// Go's `cleanPath`: `None` when the path is clean, otherwise what it should have been.
fn clean(path: &str) -> Option<String> {
    let bytes = path.as_bytes();
    let dirty = bytes.first() != Some(&b'/')
        || bytes
            .windows(2)
            .any(|pair| matches!(pair, [b'/', b'/' | b'.']));
    if !dirty {
        return None;
    }
    let mut kept: Vec<&str> = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => {
                kept.pop();
            }
            segment => kept.push(segment),
        }
    }
    let mut out = String::with_capacity(path.len());
    for segment in &kept {
        out.push('/');
        out.push_str(segment);
    }
    if kept.is_empty() || path.ends_with('/') {
        out.push('/');
    }
    (out != path).then_some(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ordinary_path_needs_none_of_the_other_steps() {
        let mut ordinary = 0;
        for pair in 0..0x80 * 0x80_u32 {
            let [a, b] = [pair / 0x80, pair % 0x80].map(|code| char::from(code as u8));
            for path in [format!("{a}{b}"), format!("/{a}{b}"), format!("/a{a}{b}b")] {
                if is_ordinary(path.as_bytes()) {
                    ordinary += 1;
                    assert!(matches!(decode(&path), Ok(Cow::Borrowed(_))), "{path:?}");
                    assert!(printable(path.as_bytes()), "{path:?}");
                    assert_eq!(clean(&path), None, "{path:?}");
                }
            }
        }
        assert!(ordinary > 2 * 90 * 90);
        assert!(!is_ordinary("/\u{e9}".as_bytes()));
    }
}
