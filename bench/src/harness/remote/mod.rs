//! Runs processes on other machines, through the user's `ssh`.
//!
//! A host needs only `sshd` and a POSIX shell. Its one connection copies `curia` and `curia-bench` into a new folder,
//! and runs the latter as a *helper*, which starts the servers and reads the host's counters.
//!
//! Invariant: the host itself ends the processes and removes the folder, when that connection closes or stays silent.
//! So no clean-up depends on this process, or on reaching the host again.

mod helper;
mod preflight;
pub mod protocol;
mod session;

use std::{
    net::{Ipv4Addr, SocketAddr},
    sync::{Arc, Mutex},
    thread,
};

pub use helper::{HelperOptions, serve};
pub use preflight::{Destination, HostOptions, Prepared, prepare};
use protocol::{Launch, Request};
use serde::de::DeserializeOwned;
use session::Session;

use crate::{Error, Result};

/// The three consecutive ports that a run uses on every host.
#[derive(Clone, Copy, Debug)]
pub struct Ports {
    /// The server port.
    pub server: u16,
    /// The port of the HTTP API, with TLS.
    pub https: u16,
    /// The port of the floor.
    pub floor: u16,
}

/// A machine whose helper runs.
pub struct Host {
    /// What the user has called it. Messages have this name, and reports do not.
    pub name: String,
    /// The address of its processes.
    pub ip: Ipv4Addr,
    /// The ports of its processes.
    pub ports: Ports,
    session: Mutex<Session>,
}

impl Host {
    /// Sends a request to the helper, and returns the answer. An error names the host.
    pub fn ask<T: DeserializeOwned>(&self, request: &Request) -> Result<T> {
        let mut session = self.session.lock().expect("no request panics");
        let request = serde_json::to_string(request).expect("a request is plain data");
        let Some(line) = session.exchange(&request) else {
            return Err(self.error(&format!(
                "the connection was lost: {}. The host stops its server and removes its folder by itself; \
                 check the network, and run again",
                session.errors()
            )));
        };
        serde_json::from_str::<std::result::Result<T, String>>(&line)
            .unwrap_or_else(|error| Err(format!("its answer is unreadable: {error}")))
            .map_err(|cause| self.error(&cause))
    }

    /// Its address with a port.
    pub fn at(&self, port: u16) -> SocketAddr {
        (self.ip, port).into()
    }

    fn error(&self, cause: &str) -> Error {
        Error::Environment(format!("{}: {cause}", self.name))
    }
}

/// Runs `work` for all `items` at once. The error has a line for each that failed.
pub fn in_parallel<I: Send, T: Send>(
    items: impl IntoIterator<Item = I>,
    work: impl Fn(I) -> Result<T> + Sync,
) -> Result<Vec<T>> {
    thread::scope(|scope| {
        let work = &work;
        let threads = Vec::from_iter(
            items
                .into_iter()
                .map(|item| scope.spawn(move || work(item))),
        );
        all(threads
            .into_iter()
            .map(|thread| thread.join().expect("no host's thread panics")))
    })
}

/// All values, or one error with a line for each failure.
fn all<T>(results: impl Iterator<Item = Result<T>>) -> Result<Vec<T>> {
    let mut values = Vec::new();
    let mut failures = Vec::new();
    for result in results {
        match result {
            Ok(value) => values.push(value),
            Err(error) => failures.push(error.to_string()),
        }
    }
    if failures.is_empty() {
        Ok(values)
    } else {
        Err(Error::Environment(failures.join("\ncuria-bench: ")))
    }
}

/// A process on a host. Dropping it kills the process and removes its files.
pub struct RemoteProcess {
    host: Arc<Host>,
    name: String,
}

impl RemoteProcess {
    /// Starts it.
    pub fn start(host: &Arc<Host>, launch: Launch) -> Result<Self> {
        let name = launch.name.clone();
        host.ask::<()>(&Request::Start(launch))?;
        Ok(Self {
            host: Arc::clone(host),
            name,
        })
    }

    /// An error with the end of its output if it has ended, or if its host is lost.
    pub fn check_alive(&self) -> Result<()> {
        self.host.ask(&Request::Check(self.name.clone()))
    }

    /// Everything that it has written, or why that cannot be read.
    pub fn output(&self) -> String {
        let output = self.host.ask(&Request::Output(self.name.clone()));
        output.unwrap_or_else(|error| error.to_string())
    }

    /// A heading and the last lines of its output.
    pub fn log_tail(&self, count: usize) -> String {
        let output = self.output();
        let lines = Vec::from_iter(output.lines());
        let tail = lines[lines.len().saturating_sub(count)..].join("\n");
        format!(
            "--- last lines of {} on {}:\n{tail}",
            self.name, self.host.name
        )
    }
}

impl Drop for RemoteProcess {
    fn drop(&mut self) {
        // A host that is lost stops the process by itself.
        let _ = self.host.ask::<()>(&Request::Stop(self.name.clone()));
    }
}
