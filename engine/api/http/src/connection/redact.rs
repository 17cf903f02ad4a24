//! Hides the secrets that a client has put into a request's target by mistake, for the access log and the audit log.

use std::borrow::Cow;

use curia_gateway::audit::{HIDDEN, has_byte};
use wire::Uuid;

/// Hides the segments that are UUIDs, in a path in which one may be a secret.
pub(crate) fn without_uuids(path: &str) -> String {
    let segments = path.split('/');
    Vec::from_iter(segments.map(|it| Uuid::parse(it).map_or(it, |_| HIDDEN))).join("/")
}

/// Hides a token that has become part of another text, by a wrong separator or by escaping. What follows the token
/// stays, or a caller could blank the rest of a key.
pub(crate) fn without_token(text: &str) -> Cow<'_, str> {
    const SEPARATORS: [char; 3] = ['?', '&', ';'];
    if !has_byte(text, |byte| byte == b'=') {
        return text.into();
    }
    let is_end = |it| it == '/' || SEPARATORS.contains(&it);
    let mut shown = String::with_capacity(text.len());
    for piece in text.split_inclusive(is_end) {
        match piece.split_once('=') {
            Some((name, _))
                if name.eq_ignore_ascii_case("token") && shown.ends_with(SEPARATORS) =>
            {
                let end = piece.trim_end_matches(is_end).len();
                shown.extend([name, "=", HIDDEN, &piece[end..]]);
            }
            _ => shown.push_str(piece),
        }
    }
    shown.into()
}
