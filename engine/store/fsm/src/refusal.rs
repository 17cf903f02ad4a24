//! Why the state machine refuses a command, and the text that users see.
//!
//! A cause on which a caller acts has a variant here and a [`RefusalCode`], which is what reaches that caller.

use std::fmt;

use wire::{Failure, FailureKind, RefusalCode, texts};

use crate::{Feature, Outcome};

/// Why a command was refused. `Display` gives the text, which is Consul's where it has one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The command is in the log before the feature level allows it.
    BelowLevel(Feature),
    /// No session has this id, which is in quotes.
    InvalidSession(Box<str>),
    /// The node of a new session, service or check is not registered.
    MissingNode,
    /// ACLs were bootstrapped before. Holds the reset index.
    BootstrapClosed(u64),
    /// The auth method to delete does not exist.
    NoAuthMethod,
    /// A login was evaluated with outdated methods or rules. It can be repeated.
    LoginOutdated,
    /// The key to lock, which is in quotes, has a TTL.
    LockWithTtl(Box<str>),
    /// A cause that is only passed on to the user.
    Other(String),
}

// Each applied entry has an outcome.
const _: () = assert!(size_of::<Outcome>() == size_of::<String>());

impl Refusal {
    fn code(&self) -> RefusalCode {
        match self {
            Self::InvalidSession(_) => RefusalCode::InvalidSession,
            Self::MissingNode => RefusalCode::MissingNode,
            Self::BootstrapClosed(_) => RefusalCode::BootstrapClosed,
            Self::NoAuthMethod => RefusalCode::NoAuthMethod,
            Self::LoginOutdated => RefusalCode::LoginOutdated,
            Self::LockWithTtl(_) => RefusalCode::TtlWithLock,
            Self::BelowLevel(_) => RefusalCode::NeedsLevel,
            Self::Other(_) => RefusalCode::Other,
        }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::BelowLevel(feature) => {
                let (subject, verb) = match feature {
                    Feature::StagedRestore => ("this restore", "needs"),
                    Feature::Replication => ("replication", "needs"),
                    Feature::AuthMethods => ("auth methods", "need"),
                    Feature::ShardedSessions => ("sessions in several shards", "need"),
                    Feature::ClusterFacts => ("this command", "needs"),
                    other => (other.subject(), "needs"),
                };
                write!(f, "{subject} {verb} feature level {}", feature.level())
            }
            Self::InvalidSession(id) => write!(f, "{}{id}", texts::INVALID_SESSION),
            Self::MissingNode => f.write_str(texts::MISSING_NODE),
            Self::BootstrapClosed(reset_index) => {
                write!(f, "{}{reset_index})", texts::BOOTSTRAP_CLOSED)
            }
            Self::NoAuthMethod => f.write_str("Cannot find auth method to delete"),
            Self::LoginOutdated => {
                f.write_str("auth methods or binding rules changed during the login; try again")
            }
            Self::LockWithTtl(key) => {
                write!(
                    f,
                    "key {key} has a TTL, so it cannot be locked; remove the TTL first"
                )
            }
            Self::Other(text) => f.write_str(text),
        }
    }
}

impl From<String> for Refusal {
    fn from(text: String) -> Self {
        Self::Other(text)
    }
}

impl From<Refusal> for Outcome {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

impl From<Refusal> for Failure {
    #[cold]
    fn from(refusal: Refusal) -> Self {
        Self {
            refusal: refusal.code(),
            ..Self::new(FailureKind::Refused, refusal.to_string())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Feature::*, Refusal::*, RefusalCode as Code, *};

    /// A text is part of a logged command's outcome.
    #[test]
    fn each_refusal_keeps_its_text_and_its_code() {
        for (refusal, code, text) in [
            (
                BelowLevel(StagedRestore),
                Code::NeedsLevel,
                "this restore needs feature level 3",
            ),
            (
                BelowLevel(Replication),
                Code::NeedsLevel,
                "replication needs feature level 3",
            ),
            (
                BelowLevel(AuthMethods),
                Code::NeedsLevel,
                "auth methods need feature level 4",
            ),
            (
                BelowLevel(ShardedSessions),
                Code::NeedsLevel,
                "sessions in several shards need feature level 4",
            ),
            (
                BelowLevel(ClusterFacts),
                Code::NeedsLevel,
                "this command needs feature level 4",
            ),
            (
                LoginOutdated,
                Code::LoginOutdated,
                "auth methods or binding rules changed during the login; try again",
            ),
            (
                NoAuthMethod,
                Code::NoAuthMethod,
                "Cannot find auth method to delete",
            ),
            (
                BootstrapClosed(7),
                Code::BootstrapClosed,
                "ACL bootstrap no longer allowed (reset index: 7)",
            ),
            (
                InvalidSession("\"x\"".into()),
                Code::InvalidSession,
                "invalid session \"x\"",
            ),
            (MissingNode, Code::MissingNode, "Missing node registration"),
            (Other("why".into()), Code::Other, "why"),
        ] {
            let failure = Failure::from(refusal);
            assert_eq!(failure.kind, FailureKind::Refused);
            assert_eq!(failure.message, text);
            assert_eq!(failure.refusal, code, "{text}");
        }
    }
}
