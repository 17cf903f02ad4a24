//! A program that prints the addresses to join: an entry `exec=…` or `provider=…` of `retry_join`.

use std::{
    fmt,
    net::{IpAddr, SocketAddr},
    sync::{Arc, Mutex},
    time::Instant,
};

use crate::GOSSIP_PORT;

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

/// The `host:port` values in a program's output. Those without a port get `port`.
pub fn addresses_in(output: &str, port: u16) -> Vec<String> {
    let words = output.split_whitespace();
    words.map(|word| with_port(word, port)).collect()
}

/// Consul's gossip port stands for the server port, as in the configuration.
fn with_port(address: &str, port: u16) -> String {
    let address = (address.strip_suffix(&format!(":{GOSSIP_PORT}")))
        .filter(|host| !host.contains(':') || host.ends_with(']'))
        .unwrap_or(address);
    match address.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(ip) => SocketAddr::new(ip, port).to_string(),
        Err(_) if address.contains(':') && !address.ends_with(']') => address.to_owned(),
        Err(_) => format!("{address}:{port}"),
    }
}
