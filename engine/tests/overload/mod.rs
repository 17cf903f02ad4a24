//! Tests of servers under too many connections or requests.

mod connections;
mod requests;
