//! Replies to native clients, other executors and other servers, and admission of their requests.

pub mod admission;
pub mod forwarded;
pub mod native;
pub mod reserved;
pub mod response;
pub mod rows;
mod shared_count;
pub mod shared_result;
