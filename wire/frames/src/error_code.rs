//! The codes of failures over HTTP. They travel in headers, because the bodies are Consul's.
//!
//! A name never changes. Release 0.10 sends no header, so [`ErrorCode::of_text`] derives the code from the frozen
//! [`texts`].

use crate::{Failure, FailureKind, RefusalCode, TxnErrorCode, texts};

/// The header with the name of an [`ErrorCode`], or with that of the [`TxnErrorCode`] of a `POST` to a key.
pub const ERROR_HEADER: &str = "x-curia-error";
/// The header with the failed operations of a transaction, such as `0=conflict, 2=not-found`.
pub const TXN_ERRORS_HEADER: &str = "x-curia-txn-errors";
/// Most operations in that header. It then fits into the 4 KiB that nginx allows a response's head.
pub const TXN_ERRORS_LISTED_MAX: usize = 128;

/// Why an HTTP request has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorCode {
    /// A failure without a more specific cause.
    Kind(FailureKind),
    /// A refusal with a cause other than [`RefusalCode::Other`].
    Refusal(RefusalCode),
    /// A client agent reaches no server.
    NoServers,
    /// This server is no longer a member.
    ServerRemoved,
    /// The datacenter is unknown.
    UnknownDatacenter,
    /// No server of the datacenter responds, so nothing was sent.
    DatacenterUnreachable,
    /// The route needs ACLs, which are off.
    AclDisabled,
    /// The request's write was applied before the failure.
    WriteApplied,
}

impl ErrorCode {
    /// The code of a failure's response.
    pub fn of(failure: &Failure) -> Self {
        use FailureKind::{Forbidden, Internal, NoLeader, NotMember, Refused, ShuttingDown};
        let by_text = match failure.kind {
            _ if failure.refusal != RefusalCode::Other => return Self::Refusal(failure.refusal),
            ShuttingDown => return Self::Kind(NoLeader),
            // Release 0.10 lacks some codes of refusals.
            Forbidden => Self::of_text(403, &failure.message),
            Refused => needs_level(&failure.message),
            // A link has only a text for why it reaches no server.
            NotMember | Internal => no_route(&failure.message),
            _ => None,
        };
        by_text.unwrap_or(Self::Kind(failure.kind))
    }

    /// The code of a response without [`ERROR_HEADER`].
    pub fn of_text(status: u16, text: &str) -> Option<Self> {
        let refusal = match status {
            401 if text == texts::ACL_DISABLED => return Some(Self::AclDisabled),
            403 if text == texts::ACL_NOT_FOUND => RefusalCode::TokenNotFound,
            403 if text == texts::NOT_BOOTSTRAPPED => RefusalCode::NotBootstrapped,
            403 => {
                let rest = text.strip_prefix(texts::PERMISSION_DENIED)?;
                let cause = rest.trim_start_matches([':', ' ']);
                if cause.starts_with(texts::BOOTSTRAP_CLOSED) {
                    RefusalCode::BootstrapClosed
                } else {
                    RefusalCode::PermissionDenied
                }
            }
            500 => return no_route(text).or_else(|| needs_level(text)),
            _ => return None,
        };
        Some(Self::Refusal(refusal))
    }

    /// The code with this name; `None` for that of a later release.
    pub fn named(name: &str) -> Option<Self> {
        Self::all().find(|code| code.name() == name)
    }

    /// Every code.
    pub fn all() -> impl Iterator<Item = Self> {
        let refusals = RefusalCode::ALL[1..].iter().copied().map(Self::Refusal);
        let others = [
            Self::NoServers,
            Self::ServerRemoved,
            Self::UnknownDatacenter,
            Self::DatacenterUnreachable,
            Self::AclDisabled,
            Self::WriteApplied,
        ];
        let kinds = FailureKind::ALL.into_iter().map(Self::Kind);
        kinds.chain(refusals).chain(others)
    }

    /// The value of [`ERROR_HEADER`].
    pub fn name(self) -> &'static str {
        use {FailureKind::*, RefusalCode::*};
        match self {
            // Consul's text for a stopping server is that for no leader too.
            Self::Kind(NoLeader | ShuttingDown) => "no-leader",
            Self::Kind(NotLeader) => "not-leader",
            Self::Kind(OutcomeUnknown) => "outcome-unknown",
            Self::Kind(Busy) => "busy",
            Self::Kind(Invalid) => "invalid",
            Self::Kind(TooLarge) => "too-large",
            Self::Kind(DiskFull) => "no-room",
            Self::Kind(NotMember) => "not-member",
            Self::Kind(SpansShards) => "spans-shards",
            Self::Kind(Refused) | Self::Refusal(Other) => "refused",
            Self::Kind(Internal) => "internal",
            Self::Kind(Forbidden) => "forbidden",
            Self::Refusal(InvalidSession) => "invalid-session",
            Self::Refusal(MissingNode) => "missing-node",
            Self::Refusal(TokenNotFound) => "token-not-found",
            Self::Refusal(BootstrapClosed) => "bootstrap-closed",
            Self::Refusal(NoAuthMethod) => "no-auth-method",
            Self::Refusal(LoginOutdated) => "login-outdated",
            Self::Refusal(TtlWithLock) => "ttl-with-lock",
            Self::Refusal(PermissionDenied) => "permission-denied",
            Self::Refusal(NotBootstrapped) => "not-bootstrapped",
            Self::Refusal(NeedsLevel) => "needs-level",
            Self::NoServers => "no-servers",
            Self::ServerRemoved => "server-removed",
            Self::UnknownDatacenter => "unknown-datacenter",
            Self::DatacenterUnreachable => "datacenter-unreachable",
            Self::AclDisabled => "acl-disabled",
            Self::WriteApplied => "write-applied",
        }
    }
}

fn no_route(text: &str) -> Option<ErrorCode> {
    let starts = [
        (texts::NO_LEADER, ErrorCode::Kind(FailureKind::NoLeader)),
        (texts::NO_SERVERS, ErrorCode::NoServers),
        (texts::SERVER_REMOVED, ErrorCode::ServerRemoved),
        (texts::NO_PATH_TO_DATACENTER, ErrorCode::UnknownDatacenter),
        (
            texts::DATACENTER_UNREACHABLE,
            ErrorCode::DatacenterUnreachable,
        ),
    ];
    let mut codes = starts.into_iter();
    codes.find_map(|(start, code)| text.starts_with(start).then_some(code))
}

fn needs_level(text: &str) -> Option<ErrorCode> {
    let code = ErrorCode::Refusal(RefusalCode::NeedsLevel);
    // Other refusals may quote a user's text.
    (text.ends_with(texts::NEEDS_LEVEL) && !text.contains('"')).then_some(code)
}

/// The value of [`TXN_ERRORS_HEADER`] for the positions and codes of the failed operations.
pub fn list_txn_errors(errors: impl Iterator<Item = (u32, TxnErrorCode)>) -> String {
    let listed = errors.take(TXN_ERRORS_LISTED_MAX);
    Vec::from_iter(listed.map(|(op, code)| format!("{op}={}", code.name()))).join(", ")
}

/// The code that a value of [`TXN_ERRORS_HEADER`] gives operation `op`; `None` if it is not listed or not known.
pub fn listed_txn_error(list: &str, op: u32) -> Option<TxnErrorCode> {
    let mut pairs = list.split(", ").filter_map(|pair| pair.split_once('='));
    let (_, name) = pairs.find(|(position, _)| position.parse() == Ok(op))?;
    let mut codes = TxnErrorCode::ALL.into_iter();
    codes.find(|code| code.name() == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_gives_its_code() {
        for code in
            ErrorCode::all().filter(|code| *code != ErrorCode::Kind(FailureKind::ShuttingDown))
        {
            assert_eq!(ErrorCode::named(code.name()), Some(code));
        }
        assert_eq!(ErrorCode::named("of-a-later-release"), None);
    }

    #[test]
    fn a_response_without_a_header_gets_the_code_of_its_text() {
        let closed = "Permission denied: ACL bootstrap no longer allowed (reset index: 7)";
        let level = "raft apply failed: a TTL needs feature level 10, and the cluster is at level 9; upgrade and start \
             all servers, or remove those that are gone, and end any hold of the level";
        let applied =
            "the write was applied, but its result cannot be read back: No cluster leader";
        for (status, text, name) in [
            (401, "ACL support disabled", Some("acl-disabled")),
            (403, "ACL not found", Some("token-not-found")),
            (403, texts::NOT_BOOTSTRAPPED, Some("not-bootstrapped")),
            (403, closed, Some("bootstrap-closed")),
            (403, "Permission denied: a token", Some("permission-denied")),
            (403, "Endpoint is blocked by agent configuration", None),
            (500, "No cluster leader", Some("no-leader")),
            (500, "No known Consul servers: why", Some("no-servers")),
            (500, texts::SERVER_REMOVED, Some("server-removed")),
            (500, "No path to datacenter", Some("unknown-datacenter")),
            (500, level, Some("needs-level")),
            (500, &format!("Missing check {level:?} registration"), None),
            (500, applied, None),
            (400, "No cluster leader", None),
        ] {
            let code = ErrorCode::of_text(status, text);
            assert_eq!(code.map(ErrorCode::name), name, "{text}");
        }
    }

    #[test]
    fn the_list_of_failed_operations_is_read_back_and_bounded() {
        let codes = || (0..).zip(TxnErrorCode::ALL);
        let list = list_txn_errors(codes());
        assert!(
            list.starts_with("0=other, 1=conflict, 2=not-found"),
            "{list}"
        );
        for (op, code) in codes() {
            assert_eq!(listed_txn_error(&list, op), Some(code));
        }
        assert_eq!(listed_txn_error("0=of-a-later-release", 0), None);

        let longest = list_txn_errors((800..1024).map(|op| (op, TxnErrorCode::PermissionDenied)));
        assert_eq!(longest.split(", ").count(), TXN_ERRORS_LISTED_MAX);
        assert!(longest.len() < 3 * 1024);
    }
}
