//! Tests of servers under too many connections or requests.

mod bodies;
mod connections;
mod limits;
mod requests;
mod shares;
mod sockets;
mod uncounted;
mod waiters;
