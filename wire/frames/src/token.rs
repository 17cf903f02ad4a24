//! The ACL token that identifies the caller of a request.
//!
//! A client sends its token in its Hello, for the entire connection, or with a single request, as the
//! blob of its Propose or Query frame. The payload of a Propose goes into the log and to other servers,
//! but the blob does not, so a request's token goes no further than the server that authorizes it. A
//! token cannot be printed either.

use std::{fmt, str};

use crate::{WireError, codec, limits};

/// A token, at most [`limits::TOKEN_BYTES_MAX`] bytes; empty for none.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Token(Box<str>);

impl Token {
    /// The empty token.
    pub fn none() -> Self {
        Self::default()
    }

    /// Reads the token of a Hello or a request.
    ///
    /// # Errors
    /// If the token is too long or not UTF-8.
    pub fn read(bytes: &[u8]) -> Result<Self, WireError> {
        const WHAT: &str = "token";
        codec::at_most(WHAT, bytes.len(), limits::TOKEN_BYTES_MAX)?;
        match str::from_utf8(bytes) {
            Ok(text) => Ok(Self(text.into())),
            Err(_) => Err(codec::malformed(WHAT, "it is not UTF-8")),
        }
    }

    /// The token itself. Comparisons with it must take constant time.
    pub fn expose(&self) -> &str {
        &self.0
    }

    /// Whether the token is empty.
    pub fn is_none(&self) -> bool {
        self.0.is_empty()
    }
}

impl From<&str> for Token {
    fn from(text: &str) -> Self {
        Self(text.into())
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.is_none() {
            true => "Token(none)",
            false => "Token(hidden)",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_bytes_max_is_reached_and_nothing_is_printed() {
        let longest = "t".repeat(limits::TOKEN_BYTES_MAX);
        let token = Token::read(longest.as_bytes()).expect("within the limit");
        assert_eq!(token.expose(), longest);
        assert_eq!(
            format!("{token:?} {:?}", Token::none()),
            "Token(hidden) Token(none)"
        );
        assert!(Token::read(&[b't'; limits::TOKEN_BYTES_MAX + 1]).is_err());
        assert!(Token::read(b"\xff").is_err());
    }
}
