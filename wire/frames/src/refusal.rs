//! The code that travels beside the text of a refusal, so that no caller has to parse that text.

use crate::FailureKind;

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
    /// The auth method does not exist.
    NoAuthMethod = 6,
    /// A login was evaluated with outdated methods or rules. It can be repeated.
    LoginOutdated = 7,
    /// The key to lock has a TTL.
    TtlWithLock = 8,
    /// The token exists, and lacks a permission.
    PermissionDenied = 9,
    /// The token does not exist, because ACLs await their first bootstrap.
    NotBootstrapped = 10,
    /// The cluster's feature level does not allow the command yet.
    NeedsLevel = 11,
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
        Self::PermissionDenied,
        Self::NotBootstrapped,
        Self::NeedsLevel,
    ];

    /// The code of a failure that has arrived with `number`.
    #[doc(hidden)]
    pub fn received(kind: FailureKind, number: u8) -> Self {
        let code = Self::ALL.iter().find(|code| **code as u8 == number);
        code.filter(|_| kind.has_refusal())
            .copied()
            .unwrap_or(Self::Other)
    }
}

#[cfg(test)]
mod tests {
    use super::{RefusalCode::*, *};

    #[test]
    fn only_a_refusal_with_a_known_number_has_a_code() {
        for code in RefusalCode::ALL {
            let received = |kind| RefusalCode::received(kind, *code as u8);
            assert_eq!(received(FailureKind::Refused), *code);
            assert_eq!(received(FailureKind::Forbidden), *code);
            assert_eq!(received(FailureKind::Internal), Other);
        }
        for unknown in [0, u8::MAX] {
            assert_eq!(RefusalCode::received(FailureKind::Refused, unknown), Other);
        }
    }
}
