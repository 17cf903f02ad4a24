//! The outages of the servers from which a fleet has to return.

use std::{thread::sleep, time::Duration};

use clap::ValueEnum;
use serde::Serialize;

use super::SERVERS;
use crate::{Result, harness::cluster::Cluster};

/// Long enough for all agents to leave a server.
const SHORT: Duration = Duration::from_secs(5);
/// Longer than the silence after which an agent fails, and than any request is held.
const LONG: Duration = Duration::from_secs(15);

/// An outage.
#[derive(Clone, Copy, Debug, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(super) enum Scene {
    /// The leader is killed.
    Leader,
    /// All servers are killed, and start again after 5 s.
    Restart,
    /// Both followers are killed, and one starts again after 15 s.
    Quorum,
    /// The same, after most agents have gathered at the server that stays.
    Survivor,
    /// All servers are paused for 15 s.
    Pause,
    /// The leader is paused for 5 s.
    Stall,
}

impl Scene {
    /// As on the command line.
    pub(super) fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    /// Causes the outage, and returns as soon as a quorum of servers runs again.
    pub(super) fn play(self, cluster: &mut Cluster, leader: usize) -> Result<()> {
        let [first, second] = [1, 2].map(|offset| (leader + offset) % SERVERS);
        match self {
            Self::Leader => cluster.kill(leader),
            Self::Restart => {
                (0..SERVERS).for_each(|server| cluster.kill(server));
                sleep(SHORT);
                (0..SERVERS).try_for_each(|server| cluster.start_server(server))?;
            }
            Self::Quorum => {
                cluster.kill(first);
                cluster.kill(second);
                sleep(LONG);
                cluster.start_server(second)?;
            }
            Self::Survivor => {
                cluster.kill(first);
                sleep(SHORT);
                cluster.kill(second);
                cluster.start_server(first)?;
                sleep(LONG);
                Self::Quorum.play(cluster, leader)?;
            }
            Self::Stall => {
                cluster.signal(leader, libc::SIGSTOP);
                sleep(SHORT);
                cluster.signal(leader, libc::SIGCONT);
            }
            Self::Pause => {
                (0..SERVERS).for_each(|server| cluster.signal(server, libc::SIGSTOP));
                sleep(LONG);
                (0..SERVERS).for_each(|server| cluster.signal(server, libc::SIGCONT));
            }
        }
        Ok(())
    }
}
