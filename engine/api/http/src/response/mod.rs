//! Responses: headers, JSON bodies, streams and compression.
//!
//! A long result is rendered only as fast as its client reads it. A client that does not read holds about 128 KiB in
//! the kernel, and at most about this much of the process's memory:
//!
//! | result | memory |
//! |---|---|
//! | a value from this server's state; a KV listing from the shard's executor | 64 KiB, or one native frame |
//! | a KV transaction from this server's state | 256 KiB, or one native frame |
//! | a value or a KV transaction that a follower has forwarded | one copy there, which equal results share |
//! | a KV listing through a follower or another executor | three pieces of 128 KiB, each ending with a whole row |
//! | a page of a KV listing, or a compressed response | its text, of up to 1 MiB and one row |
//! | a KV listing for a client that gets gzip | 256 KiB and one row, if the memory budget has room |
//! | key names | 256 KiB; with `?limit`, the page |
//! | a list of records that is not shared with the catalog cache | 256 KiB |
//! | such a list through a follower or another executor, with an ACL filter, or over the native protocol | 1 MiB |
//! | a cached list | its version of the shared rows; if it is filtered or reordered, also 1 MiB and 16 bytes per row |
//! | any other JSON result | the whole result |
//! | a watch | 32 KiB of watch events; the text of a long value is shared |
//!
//! Through a client agent or another datacenter, each end of the link holds up to 256 KiB more. Equal blocking queries there
//! share one result of up to 4 MiB, and a client agent reads up to 4 MiB of a `?cached` result ahead of its client.
//!
//! Once responses crowd the memory budget, nothing is gathered beyond a piece unless it is a page, and
//! [equal pieces are kept once](curia_runtime::unsent).

pub(crate) mod date;
pub(crate) mod error_codes;
pub(crate) mod gzip;
pub(crate) mod head;
pub(crate) mod json;
pub(crate) mod json_body;
pub(crate) mod kv_result;
mod reader;
pub(crate) mod reply;
pub(crate) mod row_text;
pub(crate) mod rows;
pub(crate) mod send;
mod shared_base64;
pub(crate) mod sse;
pub(crate) mod streams;
