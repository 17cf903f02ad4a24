//! The refusals that code acts on, and their texts.
//!
//! [`Outcome::Refused`] and [`wire::Failure`] are released and carry only text, which may come from a server of an
//! earlier release. So their texts are among the frozen ones of [`wire::texts`].

use std::fmt;

use wire::texts;

use crate::{Feature, Outcome};

/// Why a request was refused. `Display` gives the text that clients see.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal<'a> {
    /// A command is in the log before the feature level allows it.
    BelowLevel(Feature),
    /// A login was evaluated with outdated methods or rules. It can be repeated.
    LoginOutdated,
    /// The auth method to delete does not exist.
    NoAuthMethod,
    /// ACLs were bootstrapped before. Holds the reset index.
    BootstrapClosed(u64),
    /// No session has this id, which is in quotes.
    InvalidSession(&'a str),
    /// The caller's token does not exist. Holds the rest of the text.
    TokenNotFound(&'a str),
    /// The caller's token lacks a permission. Holds the rest of the text.
    PermissionDenied(&'a str),
    /// A rule of `http_config` forbids the request. Holds the text, which names the rule.
    HttpRule(&'a str),
    /// A refusal that is only passed on to the user.
    Other(&'a str),
}

impl<'a> Refusal<'a> {
    /// The refusal in the text of an outcome, a failure or an HTTP error.
    pub fn of(text: &'a str) -> Self {
        let text = text.strip_prefix(texts::APPLY_FAILED).unwrap_or(text);
        let after = |start| text.strip_prefix(start);
        let reset_index = || {
            after(texts::BOOTSTRAP_CLOSED)?
                .strip_suffix(')')?
                .parse()
                .ok()
        };
        let below_level = || {
            text.find(texts::FEATURE_LEVEL)?;
            let mut all = Feature::ALL.iter().copied().map(Self::BelowLevel);
            all.find(|refusal| refusal.to_string() == text)
        };
        match text {
            texts::LOGIN_OUTDATED => Self::LoginOutdated,
            texts::NO_AUTH_METHOD => Self::NoAuthMethod,
            _ => (reset_index().map(Self::BootstrapClosed))
                .or_else(|| after(texts::INVALID_SESSION).map(Self::InvalidSession))
                .or_else(|| after(texts::ACL_NOT_FOUND).map(Self::TokenNotFound))
                .or_else(|| after(texts::PERMISSION_DENIED).map(Self::PermissionDenied))
                .or_else(|| {
                    text.contains(texts::HTTP_RULE)
                        .then_some(Self::HttpRule(text))
                })
                .or_else(below_level)
                .unwrap_or(Self::Other(text)),
        }
    }
}

impl fmt::Display for Refusal<'_> {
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
                write!(
                    f,
                    "{subject} {verb}{}{}",
                    texts::FEATURE_LEVEL,
                    feature.level()
                )
            }
            Self::LoginOutdated => f.write_str(texts::LOGIN_OUTDATED),
            Self::NoAuthMethod => f.write_str(texts::NO_AUTH_METHOD),
            Self::BootstrapClosed(reset_index) => {
                write!(f, "{}{reset_index})", texts::BOOTSTRAP_CLOSED)
            }
            Self::InvalidSession(id) => write!(f, "{}{id}", texts::INVALID_SESSION),
            Self::TokenNotFound(rest) => write!(f, "{}{rest}", texts::ACL_NOT_FOUND),
            Self::PermissionDenied(rest) => write!(f, "{}{rest}", texts::PERMISSION_DENIED),
            Self::HttpRule(text) | Self::Other(text) => f.write_str(text),
        }
    }
}

impl From<Refusal<'_>> for Outcome {
    fn from(refusal: Refusal<'_>) -> Self {
        Self::Refused(refusal.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::{Feature::*, Refusal::*, *};

    #[test]
    fn the_released_texts_are_written_and_read() {
        for (refusal, text) in [
            (
                BelowLevel(StagedRestore),
                "this restore needs feature level 3",
            ),
            (BelowLevel(Replication), "replication needs feature level 3"),
            (BelowLevel(AuthMethods), "auth methods need feature level 4"),
            (
                BelowLevel(ShardedSessions),
                "sessions in several shards need feature level 4",
            ),
            (
                BelowLevel(ClusterFacts),
                "this command needs feature level 4",
            ),
            (
                LoginOutdated,
                "auth methods or binding rules changed during the login; try again",
            ),
            (NoAuthMethod, "Cannot find auth method to delete"),
            (
                BootstrapClosed(7),
                "ACL bootstrap no longer allowed (reset index: 7)",
            ),
            (
                InvalidSession("\"http_config\""),
                "invalid session \"http_config\"",
            ),
            (TokenNotFound(""), "ACL not found"),
            (PermissionDenied(": why"), "Permission denied: why"),
            (HttpRule("by http_config"), "by http_config"),
            (Other("key \"ACL not found\""), "key \"ACL not found\""),
        ] {
            assert_eq!(refusal.to_string(), text);
            assert_eq!(Refusal::of(text), refusal);
            assert_eq!(Refusal::of(&format!("raft apply failed: {text}")), refusal);
        }
    }
}
