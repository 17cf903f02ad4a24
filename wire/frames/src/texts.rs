//! The texts that code may compare, because Consul or an earlier release gives their meaning in no other way.
//!
//! Every other decision uses a status, a [`FailureKind`](crate::FailureKind), a code, a typed error or a header, so that a
//! message can be reworded. These texts never change, and the code that writes one uses its constant too. The
//! dashboard has copies in `texts.js`. `engine/tests/repository.rs` checks the copies, and that no other text is compared.

use crate::TxnErrorCode;

// Consul's texts.

/// What the HTTP API puts before a refusal of the state machine.
pub const APPLY_FAILED: &str = "raft apply failed: ";
/// The caller's token does not exist, or the token that it asks for.
pub const ACL_NOT_FOUND: &str = "ACL not found";
/// The same before the first bootstrap.
pub const NOT_BOOTSTRAPPED: &str = "ACL system must be bootstrapped before making any requests that require authorization: ACL not found";
/// How the refusal of a token that lacks a permission begins.
pub const PERMISSION_DENIED: &str = "Permission denied";
/// What stands before the missing permission in that refusal.
pub const LACKS_PERMISSION: &str = " lacks permission ";
/// How that refusal ends for the anonymous token.
pub const ANONYMOUS_HINT: &str =
    ". The anonymous token is used implicitly when a request does not specify a token.";
/// ACLs were bootstrapped before. The reset index and `)` follow.
pub const BOOTSTRAP_CLOSED: &str = "ACL bootstrap no longer allowed (reset index: ";
/// A session does not exist. Its id follows in quotes.
pub const INVALID_SESSION: &str = "invalid session ";
/// How a transaction's error ends if the key is in its lock-delay.
pub const LOCK_DELAYED: &str = " due to lock delay";
/// The node of a session, service or check is not registered.
pub const MISSING_NODE: &str = "Missing node registration";
/// The datacenter is unknown.
pub const NO_PATH_TO_DATACENTER: &str = "No path to datacenter";
/// No server of a known datacenter responds.
pub const DATACENTER_UNREACHABLE: &str = "Remote DC has no server currently reachable";
/// How the JSON result of a failed transaction begins.
pub const FAILED_TXN: &[u8] = br#"{"Results":null"#;
/// What precedes the response's body in the output of an HTTP check.
pub const BEFORE_HTTP_BODY: &str = " Output: ";
/// How the output of an expired TTL check begins.
pub const TTL_EXPIRED: &str = "TTL expired";
/// The output of a passing `serfHealth` check.
pub const AGENT_ALIVE: &str = "Agent alive and reachable";
/// The output of a critical `serfHealth` check.
pub const AGENT_FAILED: &str = "Agent not live or unreachable";
/// The default name of the snapshot agents' service.
pub const SNAPSHOT_SERVICE: &str = "consul-snapshot";
/// The name of a snapshot agent's session.
pub const SNAPSHOT_SESSION: &str = "Snapshot agent";
/// The name of the check by which the leading snapshot agent reports its backups.
pub const SAVING_SNAPSHOTS: &str = "Consul Snapshot Agent Saving Snapshots";
/// The start and the end of each error of a transaction's operation, and its code. The first row that matches counts.
/// These texts are part of a logged command's outcome, and the state machine asserts that they match.
pub const TXN_ERRORS: &[(&str, &str, TxnErrorCode)] = &[
    (PERMISSION_DENIED, "", TxnErrorCode::PermissionDenied),
    (INVALID_SESSION, "", TxnErrorCode::InvalidSession),
    (MISSING_NODE, "", TxnErrorCode::NotFound),
    ("failed to lock key ", LOCK_DELAYED, TxnErrorCode::LockDelay),
    ("failed to lock key ", "", TxnErrorCode::Conflict),
    ("failed to unlock key ", "", TxnErrorCode::Conflict),
    ("failed to check ", "", TxnErrorCode::Conflict),
    ("failed index check ", "", TxnErrorCode::Conflict),
    ("failed session check ", "", TxnErrorCode::Conflict),
    ("failed to ", ", index is stale", TxnErrorCode::Conflict),
    ("key ", "\" exists", TxnErrorCode::Conflict),
    ("", "\" doesn't exist", TxnErrorCode::NotFound),
    (
        "key ",
        "; release the lock first",
        TxnErrorCode::TtlWithLock,
    ),
    ("key ", "; remove the TTL first", TxnErrorCode::TtlWithLock),
    ("cannot add to key ", "", TxnErrorCode::NotANumber),
    ("cannot add ", "", TxnErrorCode::OutOfBounds),
    (
        "cannot append ",
        "; delete that key",
        TxnErrorCode::OutOfBounds,
    ),
    ("the transaction's rows ", "", TxnErrorCode::TooLarge),
];

// Texts that agents of release 0.10 send without a code.

/// The error of a request that has found no leader.
pub const NO_LEADER: &str = "No cluster leader";
/// The start of the error of a client agent without a server.
pub const NO_SERVERS: &str = "No known Consul servers";
/// How the errors of a server that is no longer a member begin.
pub const SERVER_REMOVED: &str = "this server was removed from the cluster";
/// How the refusal of a command that the cluster does not allow yet ends.
pub const NEEDS_LEVEL: &str =
    "; upgrade and start all servers, or remove those that are gone, and end any hold of the level";
/// How the event of a server that has regained the quorum ends. The event of its loss has the same kind.
pub const QUORUM_AGAIN: &str = "reaches a quorum again";

// Names that the tokio client shares with agents.

/// The route that upgrades an HTTP connection to the native protocol.
pub const NATIVE_PATH: &str = "/v1/native";
/// The header `Upgrade` of that request and of its response.
pub const NATIVE_UPGRADE: &str = "curia-native";
/// As the only check of a session with a TTL, it keeps the session when its node is removed. No such check is
/// registered. A name among the checks needs no new field, so snapshot archives keep it.
pub const OUTLIVES_NODE: &str = "curia:outlives-node";

/// Consul's body of the 401 of an ACL route while ACLs are off.
pub const ACL_DISABLED: &str = "ACL support disabled";
/// The start of each configuration file in a bundle of `curia cluster`.
pub const GENERATED_FILE: &str = "# Written by `curia cluster install`";
