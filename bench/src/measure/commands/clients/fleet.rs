//! A fleet of simulated client agents, in as many generator processes as their descriptors need.

use std::{
    io::{self, BufRead, BufReader, Write},
    process::{ChildStdin, ChildStdout, Command, Stdio},
    thread::sleep,
    time::Instant,
};

use serde_json::json;

use super::{
    POLL_INTERVAL,
    generator::{Order, Plan, Reads, State},
};
use crate::{
    Context, Error, Result,
    harness::{cluster::READY_MAX, guard::ChildGuard, process},
};

/// Descriptors of a process besides those of the agents' connections.
pub(super) const OWN_DESCRIPTORS: usize = 256;
/// Descriptors of an agent: two for a dial of each server, and two links.
const AGENT_DESCRIPTORS: usize = 2 * super::SERVERS + 2;
/// Agents of a fleet that start at once, so that the start is no overload.
const STARTING_MAX: u32 = 192;

struct Generator {
    process: ChildGuard,
    orders: ChildStdin,
    states: BufReader<ChildStdout>,
}

impl Generator {
    fn start(plan: &Plan) -> io::Result<Self> {
        let mut command = Command::new(std::env::current_exe()?);
        command
            .arg("clients-generator")
            .arg(serde_json::to_string(plan)?);
        let mut process = ChildGuard::spawn(command.stdin(Stdio::piped()).stdout(Stdio::piped()))?;
        let (orders, states) = process.pipes();
        Ok(Self {
            process,
            orders,
            states: BufReader::new(states),
        })
    }

    fn ask(&mut self, order: Order) -> io::Result<State> {
        self.orders
            .write_all(format!("{}\n", json!(order)).as_bytes())?;
        let mut line = String::new();
        self.states.read_line(&mut line)?;
        Ok(serde_json::from_str(&line)?)
    }
}

/// The agents. Dropping it kills their processes.
pub(super) struct Fleet {
    generators: Vec<Generator>,
    count: u32,
    order: Order,
}

impl Fleet {
    /// Starts the agents, and waits until all are attached.
    pub(super) fn start(plan: &Plan) -> Result<Self> {
        let count = plan.numbers.len();
        let descriptors = process::descriptor_limit().saturating_sub(OWN_DESCRIPTORS);
        let processes = count.div_ceil((descriptors / AGENT_DESCRIPTORS).max(1));
        let first_of = |part: usize| plan.numbers.start + (count * part / processes) as u32;
        let start = |part: usize| {
            let numbers = first_of(part)..first_of(part + 1);
            Generator::start(&Plan {
                numbers,
                ..plan.clone()
            })
            .context(|| "start a process of simulated clients".into())
        };
        let mut fleet = Self {
            generators: (0..processes).map(start).collect::<Result<_>>()?,
            count: count as u32,
            order: Order {
                starting_max: STARTING_MAX.div_ceil(processes as u32),
                reads: None,
            },
        };
        fleet.wait_attached()?;
        Ok(fleet)
    }

    /// Waits until all agents are attached.
    pub(super) fn wait_attached(&mut self) -> Result<()> {
        self.wait_for(self.count, "clients are attached", |state| state.attached)
    }

    /// Starts the agents' reads, and waits until each watcher has a result.
    pub(super) fn start_reads(&mut self, reads: Reads) -> Result<()> {
        self.order.reads = Some(reads);
        self.wait_for(
            self.count * reads.watchers,
            "watchers have a result",
            |state| state.watchers,
        )
    }

    /// The state of all agents together.
    pub(super) fn state(&mut self) -> Result<State> {
        let mut all = State::default();
        for generator in &mut self.generators {
            let pid = generator.process.pid();
            let state = generator
                .ask(self.order)
                .context(|| format!("ask process {pid} about its simulated clients"))?;
            all.attached += state.attached;
            all.watchers += state.watchers;
            all.handshakes += state.handshakes;
            all.lag = all.lag.max(state.lag);
        }
        Ok(all)
    }

    /// Waits until `figure` is `wanted`, for as long as it grows.
    fn wait_for(&mut self, wanted: u32, what: &str, figure: fn(State) -> u32) -> Result<()> {
        let (mut most, mut grown_at) = (0, Instant::now());
        while most < wanted {
            sleep(POLL_INTERVAL);
            let now = figure(self.state()?);
            if now > most {
                (most, grown_at) = (now, Instant::now());
            } else if grown_at.elapsed() > READY_MAX {
                return Err(Error::Server(format!(
                    "only {now} of {wanted} {what} after {READY_MAX:?} without progress; --keep-data keeps the servers' logs"
                )));
            }
        }
        Ok(())
    }
}
