//! The wire format of curia's native protocol, between servers and between clients and servers.
//!
//! Frames carry flatbuffers. Bytes are parsed into types once, at the socket, and are trusted afterwards.
//! This crate is the lowest layer: it uses no socket, clock, file or thread.

mod codec;
mod command;
mod command_reader;
#[doc(hidden)]
pub mod crc;
mod credit;
mod decoder;
mod depths;
#[cfg(feature = "peers")]
mod entries;
mod error;
#[doc(hidden)]
pub mod error_code;
mod frame;
#[rustfmt::skip]
#[allow(warnings, clippy::all, missing_docs)]
mod generated;
mod hello;
mod ids;
#[doc(hidden)]
pub mod incarnation;
mod key_op;
pub mod limits;
mod members;
mod peer_set;
mod placement;
mod query;
#[cfg(feature = "peers")]
mod raft_batch;
#[cfg(feature = "peers")]
mod raft_checks;
mod range;
mod record;
mod refusal;
mod reply;
mod row_counts;
#[doc(hidden)]
pub mod secret;
mod table;
#[doc(hidden)]
pub mod texts;
mod token;
#[cfg(feature = "peers")]
mod transfer;
mod txn;
mod txn_args;
mod txn_result;
pub mod verb;
mod watch;
mod watch_cursor;
mod written;

pub use command::{Command, KvCommand, KvVerb, encode_propose_frame};
pub use credit::Credit;
pub use decoder::FrameDecoder;
pub use depths::{Depth, Depths};
pub use error::WireError;
pub use frame::{FLAG_NO_FORWARD, Frame, FrameKind};
#[doc(hidden)]
pub use frame::{FLAG_OPERATION, FLAG_REPORT};
pub use hello::{Bootstrap, BootstrapAnswer, Hello, Role};
pub use ids::{
    ClusterId, ExecutorId, Index, Lsn, NodeId, RequestId, ServerId, ShardId, Term, Uuid,
};
pub use key_op::{InvalidOp, KeyOp, KeyRead, KvPair, Part};
pub use members::{ClusterStatus, Member, PeerStatus};
#[doc(hidden)]
pub use peer_set::{Departed, PeerSet, PeerSetChange, PeerSetStatus};
pub use placement::Placement;
pub use query::{Query, QueryBody, ReadMode, Wait};
#[cfg(feature = "peers")]
#[doc(hidden)]
pub use raft_batch::RaftFrameEncoder;
#[cfg(feature = "peers")]
pub use raft_batch::{RaftEnvelope, decode_raft_frame, encode_raft_frame};
pub use range::{KeyRange, KvRange, Select};
pub use record::{RecordCommand, RecordKind};
pub use refusal::RefusalCode;
pub use reply::{
    Failure, FailureKind, KvRow, KvRowRef, Reply, ReplyBody, ReplyMeta, encode_rows_reply,
    encode_rows_reply_with_ttls,
};
pub use row_counts::RowCounts;
pub use token::Token;
#[cfg(feature = "peers")]
pub use transfer::{EntriesChunk, EntriesFetch, SnapshotChunk, SnapshotFetch, WireEntry};
pub use txn::{TxnOp, TxnOps};
pub use txn_args::{Addition, Ttl, TxnArgs};
pub use txn_result::{TxnError, TxnErrorCode, TxnResult};
pub use verb::TxnVerb;
pub use watch::{ChangeOp, Cursor, KvChange, KvChanges, WatchFrom};
pub use watch_cursor::{InvalidCursor, WatchCursor, WatchPlace, WatchedKeys};
