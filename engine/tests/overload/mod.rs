//! Tests of servers under too many connections or requests.

mod connections;
mod requests;
mod shares;
mod sockets;
mod uncounted;
