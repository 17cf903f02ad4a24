//! One server of a cluster, which is a child process or runs on another host.

use std::sync::Arc;

use curia_harness::Agent;

use crate::{
    Result,
    harness::remote::{Host, RemoteProcess},
};

/// The two ways to run a server.
pub(super) enum Server {
    Local(Agent),
    /// It runs until it is killed, which also removes its data.
    Remote {
        host: Arc<Host>,
        process: Option<RemoteProcess>,
    },
}

impl Server {
    /// The child process, which alone has a process id here and takes signals.
    pub(super) fn local(&self) -> Option<&Agent> {
        match self {
            Self::Local(agent) => Some(agent),
            Self::Remote { .. } => None,
        }
    }

    pub(super) fn is_running(&self) -> bool {
        match self {
            Self::Local(agent) => agent.is_running(),
            Self::Remote { process, .. } => process.is_some(),
        }
    }

    pub(super) fn kill(&mut self) {
        match self {
            Self::Local(agent) => _ = agent.kill(),
            Self::Remote { process, .. } => *process = None,
        }
    }

    pub(super) fn check_alive(&mut self) -> Result<()> {
        match self {
            Self::Local(agent) => agent.check_alive(),
            Self::Remote { process, .. } => process.iter().try_for_each(RemoteProcess::check_alive),
        }
    }

    pub(super) fn log_tail(&self, lines: usize) -> String {
        match self {
            Self::Local(agent) => agent.log_tail(lines),
            Self::Remote { process, .. } => process
                .iter()
                .map(|process| process.log_tail(lines))
                .collect(),
        }
    }
}
