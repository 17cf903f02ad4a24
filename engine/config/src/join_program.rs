//! A program that prints the addresses to join: an entry `exec=…` or `provider=…` of `retry_join`.

use std::{
    fmt,
    sync::{Arc, Mutex},
    time::Instant,
};

/// When a program last ended, and the `host:port` values that it printed or why it failed.
pub type LastRun = Option<(Instant, Result<Vec<String>, String>)>;

/// A program and its arguments, which may hold secrets.
#[derive(Clone)]
pub struct JoinProgram {
    /// What the log calls it: `exec=PROGRAM` or `provider=NAME`.
    pub name: String,
    /// The program, and its arguments.
    pub args: Vec<String>,
    /// The port of the addresses that have none.
    pub default_port: u16,
    /// Shared by all that look for servers, so that together they keep `retry_interval`.
    pub last_run: Arc<Mutex<LastRun>>,
}

impl PartialEq for JoinProgram {
    fn eq(&self, other: &Self) -> bool {
        (&self.args, self.default_port) == (&other.args, other.default_port)
    }
}

impl Eq for JoinProgram {}

impl fmt::Debug for JoinProgram {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}
