//! The code that travels beside the text of a refusal, so that no caller has to parse that text.

use crate::{FailureKind, texts};

/// The cause of a failure of the kind `Refused` or `Forbidden`, where a caller can act on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
#[non_exhaustive]
pub enum RefusalCode {
    /// Any other cause, or a failure of another kind.
    Other = 1,
    /// The session does not exist.
    InvalidSession = 2,
    /// The node of a new session is not registered.
    MissingNode = 3,
    /// The caller's token does not exist.
    TokenNotFound = 4,
    /// ACLs were bootstrapped before.
    BootstrapClosed = 5,
    /// The auth method to delete does not exist.
    NoAuthMethod = 6,
    /// A login was evaluated with outdated methods or rules. It can be repeated.
    LoginOutdated = 7,
    /// The key to lock has a TTL.
    TtlWithLock = 8,
}

impl RefusalCode {
    /// Every code, in the order of their numbers.
    pub const ALL: &[Self] = &[
        Self::Other,
        Self::InvalidSession,
        Self::MissingNode,
        Self::TokenNotFound,
        Self::BootstrapClosed,
        Self::NoAuthMethod,
        Self::LoginOutdated,
        Self::TtlWithLock,
    ];

    /// The code of a failure that has arrived with `number`, which is 0 if the sender gave none.
    #[doc(hidden)]
    pub fn received(kind: FailureKind, number: u8, message: &str) -> Self {
        if !kind.has_refusal() {
            return Self::Other;
        }
        match usize::from(number).checked_sub(1) {
            Some(position) => Self::ALL.get(position).copied().unwrap_or(Self::Other),
            None => Self::of_text(message),
        }
    }

    /// An agent of 0.9 sends only the text. This is the only place that parses it.
    fn of_text(text: &str) -> Self {
        match text {
            texts::MISSING_NODE => Self::MissingNode,
            texts::ACL_NOT_FOUND => Self::TokenNotFound,
            texts::NO_AUTH_METHOD => Self::NoAuthMethod,
            texts::LOGIN_OUTDATED => Self::LoginOutdated,
            _ if text.starts_with(texts::INVALID_SESSION) => Self::InvalidSession,
            _ if text.starts_with(texts::BOOTSTRAP_CLOSED) => Self::BootstrapClosed,
            _ => Self::Other,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{RefusalCode::*, *};

    #[test]
    fn a_failure_without_a_code_gets_that_of_its_text() {
        for (text, code) in [
            ("invalid session \"x\"", InvalidSession),
            ("Missing node registration", MissingNode),
            ("ACL not found", TokenNotFound),
            (
                "ACL bootstrap no longer allowed (reset index: 7)",
                BootstrapClosed,
            ),
            ("Cannot find auth method to delete", NoAuthMethod),
            (
                "auth methods or binding rules changed during the login; try again",
                LoginOutdated,
            ),
            ("ACL not found: auth method \"m\" not found", Other),
            ("key \"invalid session \" is too long", Other),
        ] {
            let received = |kind| RefusalCode::received(kind, 0, text);
            assert_eq!(received(FailureKind::Refused), code, "{text}");
            assert_eq!(received(FailureKind::Forbidden), code, "{text}");
            assert_eq!(received(FailureKind::Internal), Other, "{text}");
        }
    }

    #[test]
    fn a_code_decides_whatever_the_text_says() {
        let received =
            |number| RefusalCode::received(FailureKind::Refused, number, "ACL not found");
        for code in RefusalCode::ALL {
            assert_eq!(received(*code as u8), *code);
        }
        assert_eq!(received(u8::MAX), Other, "the code of a later version");
    }
}
