//! Nemesis in the production set-up: TLS, ACLs, client agents, a second datacenter, and restores.
//!
//! It adds to each round. While the clients of the key-value history run, other workers revoke tokens, take locks
//! and register services, and the agents around the primary's servers have faults of their own. A restore undoes
//! acknowledged writes, so it follows the check of that history; the workers go on through it.
//!
//! | module | job |
//! |---|---|
//! | [`fleet`] | the configuration, the client agents and the secondary datacenter, and their faults |
//! | [`restores`] | saves and restores archives |
//! | [`tokens`] | checks that a revoked token never works again |
//! | [`locks`] | checks that a lock never has two holders |
//! | [`catalog`] | checks that the catalog converges |
//! | `workers` | the threads of these three |

pub mod catalog;
pub mod fleet;
pub mod locks;
pub mod restores;
pub mod tokens;
mod workers;

use std::{
    path::Path,
    thread::sleep,
    time::{Duration, Instant},
};

use catalog::Registrars;
use fleet::Fleet;
use locks::Lockers;
use restores::Archive;
use tokens::Revocations;

use super::{faults::Fault, random::Dice, schedule::Schedule, servers::Servers};
use crate::{Error, Result};

/// Time for the workers to change the state after a save, and to use it after a restore.
const AROUND_RESTORE: Duration = Duration::from_millis(1500);

/// What the checkers have had to read.
#[derive(Clone, Copy, Debug, Default, serde::Serialize)]
pub struct Checked {
    /// Answers to a revoked token, by an agent that had accepted it and then refused it.
    pub revoked_uses: u64,
    /// Times that a lock went to another session.
    pub lock_handovers: u64,
    /// Services and checks that were compared with the catalog.
    pub registrations: u64,
    /// The longest wait for the catalog after faults or restores.
    pub converged_ms: u64,
    /// Acknowledged restores, in either datacenter.
    pub restores: u64,
}

impl Checked {
    /// `Err` if a checker had nothing to read.
    pub fn check_coverage(&self) -> Result<()> {
        match [self.revoked_uses, self.lock_handovers, self.registrations].contains(&0) {
            false => Ok(()),
            true => Err(Error::Environment(format!(
                "a checker had nothing to read, so run longer: {self:?}"
            ))),
        }
    }
}

/// The workers and the first archive of a round.
struct Round {
    seed: u64,
    revocations: Revocations,
    lockers: Lockers,
    registrars: Registrars,
    archive: Option<Archive>,
}

/// The additions to one run.
pub struct Production {
    /// The agents other than the primary's servers.
    pub fleet: Fleet,
    /// What was checked so far.
    pub checked: Checked,
    dice: Dice,
    restores: bool,
    round: Option<Round>,
}

impl Production {
    /// Configures `servers`, which have not been started. The files go to `home`.
    pub fn new(servers: &mut Servers, faults: &[Fault], seed: u64, home: &Path) -> Result<Self> {
        Ok(Self {
            fleet: Fleet::new(servers, faults, seed, home)?,
            checked: Checked::default(),
            dice: Dice::new(seed, 3),
            restores: faults.contains(&Fault::Restore),
            round: None,
        })
    }

    /// Starts the other agents, once `servers` have a leader, and waits until all are in the catalog.
    pub fn start(&mut self, servers: &mut Servers) -> Result<()> {
        self.fleet.start(servers)?;
        tokens::wait_for_replication(servers, &self.fleet)?;
        catalog::wait_converged(servers, &mut self.fleet, &[]).map(drop)
    }

    /// Starts the workers.
    pub fn begin_round(&mut self, servers: &Servers) {
        let (endpoints, seed) = (servers.endpoints(), self.dice.below(usize::MAX) as u64);
        self.round = Some(Round {
            seed,
            revocations: Revocations::start(&endpoints, seed),
            lockers: Lockers::start(&endpoints, seed),
            registrars: Registrars::start(&endpoints, seed),
            archive: None,
        });
    }

    /// Call it between two cycles, when the primary's servers have no fault.
    pub fn step(&mut self, servers: &mut Servers, schedule: &mut Schedule) -> Result<()> {
        let round = self.round.as_mut().expect("a round has begun");
        if self.restores && round.archive.is_none() && self.dice.once_in(2) {
            round.archive = Some(Archive::save(servers, None)?);
        }
        self.fleet.step(servers, &mut schedule.done)
    }

    /// Restores archives and runs the checkers. No fault may be in force.
    pub fn end_round(&mut self, servers: &mut Servers, schedule: &mut Schedule) -> Result<()> {
        let round = self.round.take().expect("a round has begun");
        // A restore makes every agent sync, which would hide what the faults have left.
        self.check_catalog(servers, round.registrars)?;
        let mut restores = Vec::new();
        if self.restores {
            let registrars = Registrars::start(&servers.endpoints(), !round.seed);
            let of_secondary = Archive::save(servers, Some(self.fleet.secondary_server()))?;
            // Sessions outlast this one, and few outlast the one from among the faults.
            let recent = Archive::save(servers, None)?;
            sleep(AROUND_RESTORE);
            of_secondary.restore(servers)?;
            self.checked.restores += 1;
            for archive in [Some(recent), round.archive].into_iter().flatten() {
                restores.push(archive.restore_with_faults(servers, schedule, &mut self.dice)?);
                self.checked.restores += 1;
                sleep(AROUND_RESTORE);
            }
            self.check_catalog(servers, registrars)?;
        }
        let (holds, (issued, uses)) = (round.lockers.finish(), round.revocations.finish());
        self.checked.lock_handovers += locks::verify(holds)?;
        self.checked.revoked_uses += tokens::verify(&issued, &uses, &restores)?;
        tokens::wait_for_replication(servers, &self.fleet)
    }

    fn check_catalog(&mut self, servers: &mut Servers, registrars: Registrars) -> Result<()> {
        let (acknowledged, began) = (registrars.finish(), Instant::now());
        self.checked.registrations +=
            catalog::wait_converged(servers, &mut self.fleet, &acknowledged)?;
        self.checked.converged_ms =
            (self.checked.converged_ms).max(began.elapsed().as_millis() as u64);
        Ok(())
    }
}
