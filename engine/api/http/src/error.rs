//! HTTP error responses, and their mapping from cluster failures.
//!
//! Status codes and texts are exactly Consul's where it has them, since client libraries match on them.
//! Otherwise the text is the failure's own message. The body is plain text without a newline.

use std::{borrow::Cow, num::NonZeroU32};

use http::StatusCode;
use wire::{Failure, FailureKind, RefusalCode, error_code::ErrorCode, texts};

/// An error response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpError {
    /// Its status code.
    pub status: StatusCode,
    /// Its body.
    pub text: Cow<'static, str>,
    /// `Retry-After`, seconds.
    pub retry_after_s: Option<u32>,
    /// Closes the connection after the response, without reading the rest of the request.
    pub close: bool,
    /// `X-Curia-Error-Line`: the line of a policy's rules that the error is about.
    pub line: Option<NonZeroU32>,
    /// It comes from a failure that [rules out an effect](is_rejection).
    pub is_rejection: bool,
    /// The request's write was applied before it.
    pub follows_write: bool,
    /// The failure in this datacenter that it reports, if any.
    pub cause: Option<FailureKind>,
    /// `X-Curia-Error`; `None` if the status says all.
    pub code: Option<ErrorCode>,
}

impl HttpError {
    /// An error with this status and text.
    pub fn new(status: StatusCode, text: impl Into<Cow<'static, str>>) -> Self {
        Self {
            status,
            text: text.into(),
            retry_after_s: None,
            close: false,
            line: None,
            is_rejection: false,
            follows_write: false,
            cause: None,
            code: None,
        }
    }

    /// Why the primary datacenter cannot take a write.
    pub fn of_primary(why: String) -> Self {
        let code = ErrorCode::of_text(500, &why);
        Self {
            code,
            ..Self::internal(why)
        }
    }

    pub(crate) fn with_code(self, code: ErrorCode) -> Self {
        let code = Some(code);
        Self { code, ..self }
    }

    /// The code of the refusal that it reports.
    pub fn refusal(&self) -> RefusalCode {
        match self.code {
            Some(ErrorCode::Refusal(refusal)) => refusal,
            _ => RefusalCode::Other,
        }
    }

    /// A 400.
    pub fn bad(text: impl Into<Cow<'static, str>>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, text)
    }

    /// Status 500, which Consul uses for most errors, even for malformed numbers.
    pub fn internal(text: impl Into<Cow<'static, str>>) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, text)
    }

    /// Status 500 for a refused command. Consul's endpoints differ in the `prefix` of its text.
    pub fn refused(prefix: &str, failure: Failure) -> Self {
        Self::internal(format!("{prefix}{}", failure.message)).with_code(ErrorCode::of(&failure))
    }

    /// Status 429: a limit was reached, and the request had no effect.
    pub(crate) fn busy(text: impl Into<Cow<'static, str>>) -> Self {
        Self {
            retry_after_s: Some(1),
            ..Self::new(StatusCode::TOO_MANY_REQUESTS, text)
        }
    }

    /// A body over the limit, in Consul's words. `found` is what was announced or already seen.
    pub fn body_too_large(found: u64, max: usize) -> Self {
        let text = format!("Request body({found} bytes) too large, max size: {max} bytes.");
        Self {
            close: true,
            ..Self::new(StatusCode::PAYLOAD_TOO_LARGE, text)
        }
    }

    /// Adds to [`Self::body_too_large`] the configuration key that sets the limit. Other errors are unchanged.
    pub(crate) fn limited_by(mut self, key: &str) -> Self {
        if self.status == StatusCode::PAYLOAD_TOO_LARGE {
            self.text = format!(
                "{} See limits.{key} in the agent's configuration.",
                self.text
            )
            .into();
        }
        self
    }

    /// This error of a read that follows a committed write. Its own status and text could promise that nothing was
    /// written, and commands would repeat the write at another agent.
    pub fn after_write(self) -> Self {
        Self::despite_write(format!(
            "the write was applied, but its result cannot be read back, so do not repeat it: {}",
            self.text
        ))
    }

    /// Status 500 for a request whose write was applied.
    pub fn despite_write(text: impl Into<Cow<'static, str>>) -> Self {
        Self {
            follows_write: true,
            code: Some(ErrorCode::WriteApplied),
            ..Self::internal(text)
        }
    }

    /// A path below `/v1/` that names nothing. Clients match on Consul's text.
    pub(crate) fn no_endpoint() -> Self {
        let text = "Invalid URL path: not a recognized HTTP API endpoint\n";
        Self::new(StatusCode::NOT_FOUND, text)
    }

    /// A route that needs ACLs, while they are off.
    pub(crate) fn acl_disabled() -> Self {
        Self::new(StatusCode::UNAUTHORIZED, texts::ACL_DISABLED).with_code(ErrorCode::AclDisabled)
    }

    /// A client that was too slow.
    pub(crate) fn timeout(text: &'static str) -> Self {
        Self {
            close: true,
            ..Self::new(StatusCode::REQUEST_TIMEOUT, text)
        }
    }
}

/// The HTTP status that a failure has.
pub fn status_of(failure: &Failure) -> u16 {
    HttpError::from(failure.clone()).status.as_u16()
}

/// Whether a command with this failure has certainly changed nothing, although its status is 500.
pub fn is_rejection(failure: &Failure) -> bool {
    use FailureKind::*;
    matches!(failure.kind, Refused | NoLeader | NotLeader | NotMember)
}

impl From<Failure> for HttpError {
    fn from(failure: Failure) -> Self {
        let said = |default: &'static str| -> Cow<'static, str> {
            match failure.message.is_empty() {
                true => default.into(),
                false => failure.message.clone().into(),
            }
        };
        let mut error = match failure.kind {
            // Consul's text may be followed by a cause.
            FailureKind::NoLeader if failure.message.starts_with(texts::NO_LEADER) => {
                Self::internal(said(texts::NO_LEADER))
            }
            FailureKind::NoLeader => Self::internal(wire::texts::NO_LEADER),
            FailureKind::NotLeader => Self::internal("node is not the leader"),
            // The client must not take this for "nothing happened".
            FailureKind::OutcomeUnknown => {
                Self::internal("raft apply failed: leadership lost while committing log")
            }
            FailureKind::Busy => Self::busy(said(
                "rate limit exceeded, try again later or against a different server",
            )),
            FailureKind::Invalid => Self::bad(said("Invalid request")),
            FailureKind::TooLarge => {
                Self::new(StatusCode::PAYLOAD_TOO_LARGE, said("Request too large"))
            }
            FailureKind::NO_ROOM => Self::new(
                StatusCode::INSUFFICIENT_STORAGE,
                said(
                    "no space left for the log: writes are refused until space is freed; reads continue",
                ),
            ),
            FailureKind::NotMember => {
                Self::internal(said("this server is not in the cluster's peer set"))
            }
            // Go's client retries only after status 500. With another, it would give up its locks at each rolling
            // restart.
            FailureKind::ShuttingDown => Self {
                retry_after_s: Some(1),
                ..Self::internal(wire::texts::NO_LEADER)
            },
            FailureKind::SpansShards => Self::bad(said("the request spans shards")),
            FailureKind::Refused if failure.refusal == RefusalCode::TtlWithLock => {
                Self::new(StatusCode::CONFLICT, said("refused"))
            }
            FailureKind::Refused => {
                Self::internal(format!("{}{}", texts::APPLY_FAILED, said("refused")))
            }
            FailureKind::Internal => Self::internal(said("internal error")),
            FailureKind::Forbidden => {
                Self::new(StatusCode::FORBIDDEN, said(texts::PERMISSION_DENIED))
            }
        };
        error.is_rejection = is_rejection(&failure);
        error.cause = Some(failure.kind);
        error.code = Some(ErrorCode::of(&failure));
        if failure.retry_after_ms > 0 {
            error.retry_after_s = Some(failure.retry_after_ms.div_ceil(1000));
        }
        error
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cause_after_the_text_for_no_leader_is_kept() {
        let text = "No cluster leader that serves: the cluster is at feature level 8";
        let error = HttpError::from(Failure::new(FailureKind::NoLeader, text));
        assert_eq!((error.status.as_u16(), &*error.text), (500, text));
    }

    #[test]
    fn an_error_after_a_write_does_not_deny_the_write() {
        use FailureKind::*;
        for kind in [NoLeader, ShuttingDown, Busy] {
            let error = HttpError::from(Failure::new(kind, "why")).after_write();
            assert_eq!(error.status, StatusCode::INTERNAL_SERVER_ERROR);
            assert!(error.text.starts_with("the write was applied"));
            assert_eq!(error.retry_after_s, None);
            assert_eq!(error.code, Some(ErrorCode::WriteApplied));
        }
    }

    #[test]
    fn every_failure_has_its_status_and_text() {
        use FailureKind::*;
        for (kind, status, text) in [
            (NoLeader, 500, "No cluster leader"),
            (NotLeader, 500, "node is not the leader"),
            (
                OutcomeUnknown,
                500,
                "raft apply failed: leadership lost while committing log",
            ),
            (Busy, 429, "why"),
            (Invalid, 400, "why"),
            (TooLarge, 413, "why"),
            (DiskFull, 507, "why"),
            (NotMember, 500, "why"),
            (ShuttingDown, 500, "No cluster leader"),
            (SpansShards, 400, "why"),
            (Refused, 500, "raft apply failed: why"),
            (Internal, 500, "why"),
            (Forbidden, 403, "why"),
        ] {
            let refusal = HttpError::from(Failure {
                retry_after_ms: 1500,
                ..Failure::new(kind, "why")
            });
            assert_eq!(
                (refusal.status.as_u16(), &*refusal.text),
                (status, text),
                "{kind:?}"
            );
            assert_eq!(refusal.retry_after_s, Some(2));
        }
    }
}
