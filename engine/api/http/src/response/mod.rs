//! Responses: headers, JSON bodies, streams and compression.

pub(crate) mod date;
pub(crate) mod gzip;
pub(crate) mod head;
pub(crate) mod json;
pub(crate) mod json_body;
pub(crate) mod kv_result;
pub(crate) mod reply;
pub(crate) mod row_text;
pub(crate) mod rows;
pub(crate) mod send;
pub(crate) mod sse;
pub(crate) mod streams;
