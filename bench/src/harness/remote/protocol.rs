//! The requests to the helper on a host, and their answers.
//!
//! Each is one line of JSON, between two copies of one executable. An answer is a `Result` with a text as its error.

use std::{
    net::SocketAddr,
    time::{Duration, SystemTime},
};

use serde::{Deserialize, Serialize};

use crate::{
    harness::machine::Machine,
    measure::{counters::Cost, pauses::Pauses},
};

/// What the helper is asked to do. Unless a variant says otherwise, its answer is `()`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Request {
    /// Does nothing.
    Ping,
    /// Checks that the disk can be measured, and answers with [`Facts`].
    Describe {
        /// Whether a memory file system will do.
        allows_memory: bool,
    },
    /// Listens at these addresses until the next `Start`, and accepts no connection.
    Listen(Vec<SocketAddr>),
    /// Answers with the `Duration` of a round trip to these addresses of one host.
    RoundTrip(Vec<SocketAddr>),
    /// Starts a process in a new folder.
    Start(Launch),
    /// Fails, with the end of its output, if the process of this name has ended.
    Check(String),
    /// Answers with the output of the process of this name, a `String`.
    Output(String),
    /// Kills the process of this name, and removes its folder.
    Stop(String),
    /// Waits until the disk is idle.
    AwaitIdleDisk,
    /// Begins to count pauses, and the costs of the process of this name.
    BeginSlice(String),
    /// Answers with the [`Usage`] since `BeginSlice`.
    EndSlice,
}

/// A process to start.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Launch {
    /// Its name, which is unique on its host.
    pub name: String,
    /// `curia` or `curia-bench`.
    pub program: String,
    /// Its arguments. Relative paths start in its folder.
    pub arguments: Vec<String>,
    /// Additions to its environment.
    pub environment: Vec<(String, String)>,
    /// The name and content of each file that its folder starts with.
    pub files: Vec<(String, String)>,
    /// The addresses at which it will listen.
    pub addresses: Vec<SocketAddr>,
}

/// The description of a host.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Facts {
    /// Its CPU, kernel and disk.
    pub machine: Machine,
    /// Its time of day, which only decides whether it accepts the run's certificates.
    pub clock: SystemTime,
}

/// What a host has counted during a slice.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Usage {
    /// The costs of its server and its disk.
    pub cost: Cost,
    /// Its pauses.
    pub pauses: Pauses,
}

/// How long a TCP handshake may take before its address counts as unreachable.
pub(super) const CONNECT_MAX: Duration = Duration::from_secs(5);
