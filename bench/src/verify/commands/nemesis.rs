//! `curia-bench nemesis`: verifies curia's guarantees on real servers under fault injection.
//!
//! Runs clusters of the given sizes one after another. Each is subjected to faults until its share of
//! the kills is done, in rounds whose histories are checked (see [`crate::verify::nemesis`]). The
//! printed seed reproduces the random choices, but not process scheduling. The run ends with an error
//! at the first violation and keeps all related data. A report is written in either case.

mod handovers;
mod liveness;
mod outdated;

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use clap::{Args, value_parser};
use curia_fault::process::{self, Planted};
use serde::Serialize;

use crate::{
    Error, Result,
    harness::{
        cluster::Product,
        command::{Common, CuriaBinary, Progress, Sizes, curia_at},
        guard::Scratch,
        report::{Report, table::Table},
    },
    verify::{
        checker::{History, liveness::Measure, verdicts},
        nemesis::{
            client::{Clients, Stage},
            crowd,
            disk::{DISK_BYTES, Disk},
            faults::{Fault, Need},
            fill, final_checks,
            final_checks::Counts,
            http::{Http, NODE},
            liveness::Scene,
            membership,
            network::Place,
            outdated::OutdatedScene,
            production::{Checked, Production, catalog, locks, tokens},
            rust_client::{self, Workload},
            schedule::{Done, Schedule, wait_for_service},
            sequences::Sequencers,
            servers::{LEAVE_FLAG, Servers},
        },
    },
};

/// Most voters of a cluster.
const VOTERS_MAX: usize = 9;
/// Kills of a round, after which it is checked.
const KILLS_PER_ROUND: u64 = 40;
/// The same with `--production`, where each round ends with restores.
const KILLS_PER_PRODUCTION_ROUND: u64 = 12;
/// A round without kills is over after this.
const ROUND_MAX: Duration = Duration::from_secs(60);
/// Cycles for which clients stay with the same keys.
const CYCLES_PER_GENERATION: u64 = 2;
/// Decided calls that show that clients are served again.
const SERVED: u64 = 40;

/// Options of the subcommand.
#[derive(Args, Debug)]
pub struct Options {
    #[command(flatten)]
    common: Common,
    #[command(flatten)]
    curia: CuriaBinary,
    /// Cluster sizes, one after the other; at least 3 each.
    #[arg(long, default_value = "3,5")]
    servers: Sizes,
    /// Total number of server kills, by `kill -9` or power cut.
    #[arg(long, default_value_t = 50)]
    kills: u64,
    /// Minimum duration, in seconds. With --liveness, that of each fault.
    #[arg(long, default_value_t = 0)]
    seconds: u64,
    /// Seed of the random choices, to repeat those of another run [default: from the clock].
    #[arg(long)]
    seed: Option<u64>,
    /// Only these faults [default: all that the host allows].
    #[arg(long, value_enum, value_delimiter = ',')]
    faults: Vec<Fault>,
    /// Number of concurrent clients.
    #[arg(long, default_value_t = 8)]
    clients: usize,
    /// Executors of each server [default: one for each shard; with --liveness, the server's own].
    #[arg(long, value_parser = value_parser!(u16).range(1..=64))]
    executors: Option<u16>,
    /// Shards of the cluster. Keys and locks are spread over all of them.
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u16).range(1..=64))]
    shards: u16,
    /// Adds TLS, ACLs, client agents, a second datacenter and restores, and checks tokens, locks and the catalog.
    #[arg(long, group = "set_up")]
    production: bool,
    /// Adds lock holders and watchers of curia-client, and checks their fencing tokens and their changes.
    /// With --production they go through client agents, and their policy changes.
    #[arg(long)]
    rust_client: bool,
    /// After the faults, gives each server a real limit of so many MiB, and fills it with each kind of data.
    #[arg(long, value_parser = value_parser!(u64).range(128..), conflicts_with_all = ["production", "shards", "previous"])]
    memory_mb: Option<u64>,
    /// Only these kinds of data, separated by commas.
    #[arg(long, value_delimiter = ',', requires = "memory_mb")]
    fill: Vec<fill::Data>,
    /// The executable of the previous release, for every second server and one client agent.
    #[arg(long, value_name = "BINARY")]
    previous: Option<PathBuf>,
    /// Starts all servers with --previous, and upgrades them one by one when the fault `kill` hits them. The run lasts
    /// until all are upgraded, and the feature level must then rise.
    #[arg(long, requires = "previous")]
    upgrade: bool,
    /// Leaves one server's fault in place, and requires that applications are served in time while it lasts. The
    /// agents have default flags, TLS and ACLs. Prints the worst value of each bound, and judges the verdicts of
    /// `curia status` and `may-stop`.
    #[arg(long, group = "set_up", conflicts_with_all = ["kills", "faults", "clients", "rust_client", "memory_mb", "previous"])]
    liveness: bool,
    /// Only these scenes of --liveness [default: all that the host allows].
    #[arg(long, value_enum, value_delimiter = ',', requires = "liveness")]
    scenes: Vec<Scene>,
    /// With --liveness, the milliseconds between two requests of one kind, and so the resolution of the figures.
    #[arg(long, default_value_t = 100, requires = "liveness", value_parser = value_parser!(u64).range(20..=1000))]
    pace_ms: u64,
    /// With --liveness, also requires that the status becomes healthy after each fault, which takes about 10 s.
    #[arg(long, requires = "liveness")]
    recovery: bool,
    /// Instead of random faults, lets a server return with an outdated view of its cluster, in these scenes [default:
    /// all]. It must serve nothing from its old state. A server that wrongly claims to be newer must stop no other.
    #[arg(long, value_enum, value_name = "SCENES", value_delimiter = ',', num_args = 0.., conflicts_with_all = ["set_up", "servers", "kills", "faults", "clients", "executors", "rust_client", "memory_mb", "previous"])]
    outdated: Option<Vec<OutdatedScene>>,
    /// Instead of random faults, restarts, kills and transfers the leaders of several shards. They must gather on one
    /// server each time, and no request may fail.
    #[arg(long, conflicts_with_all = ["set_up", "outdated", "servers", "kills", "faults", "executors", "rust_client", "memory_mb", "upgrade"])]
    handovers: bool,
    /// Plants this fault in every agent, and succeeds only if its checker fails. With --production:
    /// RevokedTokenExtended, LockDelaySkipped or StaleServiceKept. With --liveness: AgeFromHeartbeat, HungLeaderStays,
    /// SilentServerKept, SymptomsIgnored or StopIgnoresLinks. Needs a curia with the feature `simulation`.
    #[arg(long, value_name = "FAULT", requires = "set_up", value_parser = planted)]
    plant: Option<Planted>,
}

fn planted(name: &str) -> std::result::Result<Planted, String> {
    Planted::named(name).ok_or_else(|| format!("choose one of {:?}", Planted::ALL))
}

/// What came of one size.
#[derive(Clone, Debug, Serialize)]
struct Row {
    filled: Vec<fill::Filled>,
    servers: usize,
    seed: u64,
    rounds: u64,
    seconds: f64,
    #[serde(flatten)]
    done: Done,
    #[serde(flatten)]
    counts: Counts,
    #[serde(flatten)]
    production: Option<Checked>,
    #[serde(flatten)]
    rust_client: Option<rust_client::Checked>,
}

/// Runs it.
pub fn run(options: &Options) -> Result<()> {
    if options
        .servers
        .0
        .iter()
        .any(|size| !(3..=VOTERS_MAX).contains(size))
    {
        return Err(Error::Usage(
            "--servers takes sizes from 3 to 9: a smaller cluster tolerates no failure".into(),
        ));
    }
    if options.clients == 0 {
        return Err(Error::Usage("--clients must be at least 1".into()));
    }
    let Product::Curia(binary) = options.curia.product()? else {
        return Err(Error::Usage("nemesis supports only curia".into()));
    };
    if let Some(previous) = &options.previous {
        curia_at("--previous", previous)?;
    }
    if let Some(fault) =
        (options.faults.iter()).find(|it| it.is_production() && !options.production)
    {
        return Err(Error::Usage(format!(
            "the fault {} needs --production",
            fault.name()
        )));
    }
    let site = options.common.site()?;
    if let Some(scenes) = &options.outdated {
        return outdated::run(options, scenes, &binary, &site);
    }
    let seed = options.seed.unwrap_or_else(|| {
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        now.map_or(1, |now| now.as_micros() as u64 % 1_000_000_000)
    });
    println!("seed {seed}");
    if options.handovers {
        return handovers::run(options, &binary, &site, seed);
    }
    if options.liveness {
        return liveness::run(options, &binary, &site, seed);
    }
    let mut report = options.common.report("reliability/nemesis", &site);
    report.about("Servers, clients and checkers share these cores.");
    let executors = options.executors.unwrap_or(options.shards);
    report.setting("executors", executors.to_string());
    report.setting("shards", options.shards.to_string());
    report.setting("production", options.production.to_string());
    if let Some(previous) = &options.previous {
        report.setting("previous", Product::Curia(previous.clone()).version());
        report.note("NOT TESTED with the previous release: wipe, grow-shrink and shutdown-leaving, during which the feature level may rise, and crowd.");
    }
    let mut rows = Vec::new();
    let mut broken = None;
    let place = Place::enter();
    if options.rust_client && !place.meets(Need::Network) {
        let why = "--rust-client cuts holders off, which needs a network namespace";
        return Err(Error::Environment(why.into()));
    }
    let sizes = &options.servers.0;
    for (nth, &size) in sizes.iter().enumerate() {
        if nth == 0 {
            report.note(format!("Servers lived in {}.", place.describe()));
        }
        let (mut faults, missing) = allowed(&options.faults, options.production, &place);
        if options.previous.is_some() {
            faults.retain(|fault| {
                !matches!(
                    fault,
                    Fault::Wipe | Fault::GrowShrink | Fault::ShutdownLeaving | Fault::Crowd
                )
            });
        }
        if size == VOTERS_MAX && faults.contains(&Fault::GrowShrink) {
            faults.retain(|fault| *fault != Fault::GrowShrink);
            report.note(format!(
                "NOT TESTED with {size} servers: grow-shrink, because one more would not vote."
            ));
        }
        if !missing.is_empty() {
            let names: Vec<String> = missing.iter().map(|fault| fault.name()).collect();
            let note = format!("NOT TESTED, impossible on this host: {}.", names.join(", "));
            for name in &names {
                println!("SKIPPED: nemesis fault {name}: impossible on this host");
            }
            if nth == 0 {
                report.note(note);
            }
        }
        if options.kills > 0 && !faults.iter().any(|fault| fault.kills()) {
            return Err(Error::Usage(
                "none of these --faults kills a server: add `kill`, or pass --kills 0 and --seconds".into(),
            ));
        }
        if options.upgrade && !faults.contains(&Fault::Kill) {
            return Err(Error::Usage(
                "--upgrade needs the fault `kill`: add it to --faults".into(),
            ));
        }
        let share = |total: u64| {
            total * (nth as u64 + 1) / sizes.len() as u64 - total * nth as u64 / sizes.len() as u64
        };
        let run = Run {
            binary: binary.clone(),
            size,
            seed: seed.wrapping_add(nth as u64),
            kills: share(options.kills),
            seconds: share(options.seconds),
            clients: options.clients,
            executors,
            shards: options.shards,
            network: site.network(),
            production: options.production,
            rust_client: options.rust_client,
            previous: options.previous.clone(),
            upgrade: options.upgrade,
            plant: options.plant,
            memory_mb: options.memory_mb,
            fill: options.fill.clone(),
            faults,
        };
        let mut home = Scratch::create(site.data_dir(), "nemesis", false)?;
        match run.schedule(place.again(), home.path()) {
            Ok((row, found)) => {
                rows.push(row);
                broken = found;
            }
            Err(error) => broken = Some(error),
        }
        if let Some(planted) = options.plant {
            return expect_detection(planted, broken);
        }
        if let Some(error) = &broken {
            home.keep();
            report.note(format!("Ended early. {}", first_line(error, home.path())));
            break;
        }
    }
    conclude(&options.common, &mut report, &rows, broken)
}

/// Succeeds if the run has ended with a violation from the checker of this fault.
fn expect_detection(planted: Planted, broken: Option<Error>) -> Result<()> {
    let expected = match planted {
        Planted::RevokedTokenExtended => tokens::VIOLATION,
        Planted::LockDelaySkipped => locks::VIOLATION,
        Planted::StaleServiceKept => catalog::VIOLATION,
        Planted::AgeFromHeartbeat => Measure::Age.text(),
        Planted::HungLeaderStays => Measure::Down.text(),
        Planted::SilentServerKept => Measure::Agent.text(),
        Planted::SymptomsIgnored => verdicts::FALSE_HEALTH,
        Planted::StopIgnoresLinks => Measure::Stop.text(),
    };
    let error = broken.ok_or_else(|| {
        Error::Server(format!(
            "{planted:?} was not detected: pass more --kills or --scenes, and a curia with the feature `simulation`"
        ))
    })?;
    let text = error.to_string();
    let found = text.find(expected).and_then(|at| text[at..].lines().next());
    println!("{planted:?} was detected: {}", found.ok_or(error)?);
    Ok(())
}

/// The error's first line, without server output or paths, because reports are published.
fn first_line(error: &Error, home: &Path) -> String {
    let text = error.to_string();
    let line = text.lines().next().unwrap_or_default();
    line.replace(&home.display().to_string(), "DATA")
}

/// Writes the report, and says how the run ends.
fn conclude(
    common: &Common,
    report: &mut Report,
    rows: &[Row],
    broken: Option<Error>,
) -> Result<()> {
    report.table(table(rows));
    if rows.iter().any(|row| row.production.is_some()) {
        report.table(production_table(rows));
    }
    if rows.iter().any(|row| row.rust_client.is_some()) {
        let checked = rows
            .iter()
            .filter_map(|row| Some((row.servers, row.rust_client?)));
        report.table(rust_client::table(checked));
    }
    for row in rows {
        report.raw(row);
    }
    let written = match rows {
        // It did not even begin.
        [] => Ok(()),
        _ => common.finish(report),
    };
    if let Some(broken) = broken {
        if let Err(error) = written {
            eprintln!("no report: {error}");
        }
        return Err(broken);
    }
    written?;
    rows.iter().try_for_each(|row| row.done.check_effects())?;
    let mut checked = rows.iter().filter_map(|row| row.production);
    checked.try_for_each(|checked| checked.check_coverage())?;
    let mut checked = rows.iter().filter_map(|row| row.rust_client);
    checked.try_for_each(|checked| checked.check_coverage())?;
    let undecided: u64 = rows.iter().map(|row| row.counts.undecided).sum();
    match undecided {
        0 => Ok(()),
        n => Err(Error::Environment(format!(
            "{n} objects could not be decided within the checker's memory limit"
        ))),
    }
}

/// Which of the wanted faults this host allows, and which it does not.
fn allowed(wanted: &[Fault], production: bool, place: &Place) -> (Vec<Fault>, Vec<Fault>) {
    let wanted = match wanted {
        [] => Fault::all(),
        some => some,
    };
    let wanted = wanted
        .iter()
        .filter(|fault| production || !fault.is_production());
    wanted.partition(|fault| place.meets(fault.need()))
}

/// The fault injection run for one cluster size.
struct Run {
    binary: PathBuf,
    size: usize,
    seed: u64,
    kills: u64,
    seconds: u64,
    clients: usize,
    executors: u16,
    shards: u16,
    network: [u8; 3],
    faults: Vec<Fault>,
    production: bool,
    rust_client: bool,
    previous: Option<PathBuf>,
    upgrade: bool,
    plant: Option<Planted>,
    memory_mb: Option<u64>,
    fill: Vec<fill::Data>,
}

impl Run {
    /// What was done, and what was found if it ended early.
    fn schedule(&self, place: Place, home: &Path) -> Result<(Row, Option<Error>)> {
        let began = Instant::now();
        let needs = |needs: &[Need]| self.faults.iter().any(|f| needs.contains(&f.need()));
        let recording = needs(&[Need::Recorder]);
        let own_disks = recording || needs(&[Need::Disk, Need::Throttle]);
        // Each executor with shards has a log.
        let disk_bytes = DISK_BYTES * usize::from(self.executors.min(self.shards));
        let disk = |place: &Path| match own_disks {
            true => Disk::create(place, disk_bytes, recording).map(Some),
            false => Ok(None),
        };
        let spare = self.faults.contains(&Fault::GrowShrink);
        let mut servers = Servers::new(&self.binary, home, self.network, self.size, spare, disk)?;
        servers.flags = vec![
            format!("-executors={}", self.executors),
            format!("-shards={}", self.shards),
        ];
        if self.faults.contains(&Fault::ShutdownLeaving) {
            servers.flags.push(LEAVE_FLAG.into());
        }
        let mut checked = self.rust_client.then(rust_client::Checked::default);
        (servers.flags).extend(checked.map(|_| rust_client::SERVER_FLAG.into()));
        if let Some(previous) = &self.previous {
            servers.use_previous(previous, self.upgrade);
        }
        servers.env = vec![("RUST_BACKTRACE".into(), "1".into())];
        (servers.env).extend(
            self.plant
                .map(|it| (process::VARIABLE.into(), format!("{it:?}"))),
        );
        let production =
            (self.production).then(|| Production::new(&mut servers, &self.faults, self.seed, home));
        let mut production = production.transpose()?;
        let mut schedule = Schedule::new(place, self.faults.clone(), self.size, self.seed);
        let mut counts = Counts::default();
        let progress = Progress::new();
        for at in 0..self.size {
            servers.start(at)?;
        }
        let (mut rounds, mut filled) = (0, Vec::new());
        let result: Result<()> = (|| {
            servers.wait_agreed(final_checks::EQUAL_MAX)?;
            if let Some(production) = &mut production {
                production.start(&mut servers)?;
            }
            register_node(&servers)?;
            while schedule.done.kills < self.kills
                || began.elapsed().as_secs() < self.seconds
                || servers.is_upgrading()
                || rounds == 0
            {
                rounds += 1;
                let fleet = production.as_ref().map(|it| &it.fleet);
                let start = |_| Workload::start(&servers, fleet, self.shards, rounds, self.seed);
                let workload = checked.map(start).transpose()?;
                let stage = self.round(
                    rounds,
                    &mut servers,
                    &mut schedule,
                    &mut production,
                    &mut counts,
                    home,
                )?;
                let keep = |error| final_checks::keep(&error, None, self.shards, home);
                // Before the restores, which take counters and fencing tokens back.
                if let (Some(workload), Some(checked)) = (workload, &mut checked) {
                    workload.finish(checked).map_err(keep)?;
                }
                if let Some(production) = &mut production {
                    (production.end_round(&mut servers, &mut schedule)).map_err(keep)?;
                }
                for prefix in &stage.prefixes {
                    forget(&servers, prefix);
                }
                progress.line(format!(
                    "{} servers, round {rounds}: {} kills, {} operations checked, {:.0} s",
                    self.size,
                    schedule.done.kills,
                    counts.operations,
                    began.elapsed().as_secs_f64()
                ));
            }
            if self.upgrade {
                membership::wait_for_level(&mut servers)?;
            }
            if let Some(memory_mb) = self.memory_mb {
                filled = fill::run(&mut servers, memory_mb, &self.fill, |it| {
                    let (peak_mb, seconds) = (it.peak_bytes >> 20, began.elapsed().as_secs());
                    progress.line(format!(
                        "full of {:?}: {} rows, at most {peak_mb} of {memory_mb} MiB resident, {seconds} s",
                        it.data, it.rows
                    ));
                })?;
            }
            Ok(())
        })();
        progress.clear();
        let broken = result.err().map(|error| {
            final_checks::save_data(&mut servers, home);
            // Not every violation is found by the checkers.
            counts.violations = counts.violations.max(1);
            let seed = format!(
                "seed {}, round {rounds}, {:?}: {error}",
                self.seed, schedule.done
            );
            Error::Violation(seed)
        });
        let row = Row {
            servers: self.size,
            seed: self.seed,
            rounds,
            seconds: began.elapsed().as_secs_f64(),
            done: schedule.done.clone(),
            counts,
            production: production.map(|it| it.checked),
            rust_client: checked,
            filled,
        };
        Ok((row, broken))
    }

    fn round(
        &self,
        number: u64,
        servers: &mut Servers,
        schedule: &mut Schedule,
        production: &mut Option<Production>,
        counts: &mut Counts,
        home: &Path,
    ) -> Result<Arc<Stage>> {
        let tls = production.as_ref().map(|it| it.fleet.tls.clone());
        let stage = Stage::new(number, self.shards, servers.endpoints(), tls);
        if let Some(production) = production {
            production.begin_round(servers);
        }
        let lock_index = membership::lock_index_rule(servers);
        let seed = self.seed.wrapping_add(number << 20);
        let clients = Clients::start(&stage, self.clients, seed);
        let sequencers = Sequencers::start(&stage, seed);
        let cycled = self.cycles(&stage, servers, schedule, production);
        let mut history = History {
            operations: clients.finish(),
            lock_index,
        };
        let sequenced = sequencers.finish();
        let judged = cycled.and_then(|()| {
            if let Some(odd) = stage.odd().first() {
                let what = format!("an answer that no server should give: {odd}");
                return Err(Error::Violation(what));
            }
            let mut rows = BTreeMap::new();
            for prefix in &stage.prefixes {
                rows.extend(final_checks::wait_equal(servers, prefix)?);
            }
            counts.sequenced += sequenced.verify(&stage, &rows)?;
            final_checks::read_all(servers, &stage, &mut history)?;
            let mut found = Counts::of(&history);
            let verdict = final_checks::verify(&history, self.shards, &mut found);
            counts.add(&found);
            if found.acknowledged == 0 || rows.is_empty() {
                let what = "nothing was acknowledged: the round proves nothing";
                return Err(Error::Violation(what.into()));
            }
            verdict
        });
        judged.map_err(|error| final_checks::keep(&error, Some(&history), self.shards, home))?;
        Ok(stage)
    }

    fn cycles(
        &self,
        stage: &Arc<Stage>,
        servers: &mut Servers,
        schedule: &mut Schedule,
        production: &mut Option<Production>,
    ) -> Result<()> {
        let began = Instant::now();
        let kills = if self.production {
            KILLS_PER_PRODUCTION_ROUND
        } else {
            KILLS_PER_ROUND
        };
        let until = (schedule.done.kills + kills).min(self.kills.max(schedule.done.kills));
        let mut cycles = 0;
        while (schedule.done.kills < until || cycles == 0) && began.elapsed() < ROUND_MAX {
            if let Some(production) = production {
                production.step(servers, schedule)?;
            }
            schedule.cycle(servers)?;
            cycles += 1;
            if cycles % CYCLES_PER_GENERATION == 0 {
                stage.next_generation();
            }
        }
        if let Some(production) = production {
            production.fleet.heal()?;
        }
        schedule.heal(servers)?;
        if self.faults.contains(&Fault::Crowd) {
            stage.next_generation();
            schedule.done.count(Fault::Crowd);
            schedule.done.crowd_served += crowd::visit(servers, self.production)?;
        }
        servers.wait_agreed(final_checks::EQUAL_MAX)?;
        wait_for_service(|| stage.decided(), SERVED, final_checks::EQUAL_MAX, servers)
    }
}

/// Sessions are of a node that nobody tends, so that only clients end them.
fn register_node(servers: &Servers) -> Result<()> {
    let body = format!(r#"{{"Node":"{NODE}","Address":"127.0.0.9"}}"#);
    let deadline = Instant::now() + final_checks::EQUAL_MAX;
    let mut link = Http::new(servers.http()[0]);
    loop {
        let answer = link.ask("PUT", "/v1/catalog/register", body.as_bytes());
        match answer {
            Some(answer) if answer.body.starts_with(b"true") => return Ok(()),
            other if Instant::now() > deadline => {
                return Err(Error::Server(format!(
                    "a node cannot be registered: {other:?}"
                )));
            }
            _ => std::thread::sleep(Duration::from_millis(50)),
        }
    }
}

/// Deletes a checked round's keys; if that fails they only take space.
fn forget(servers: &Servers, prefix: &str) {
    let mut link = Http::new(servers.http()[0]);
    link.ask("DELETE", &format!("/v1/kv/{prefix}?recurse"), b"");
}

fn table(rows: &[Row]) -> Table {
    let mut table = Table::new(
        "Faults injected into real servers, and the check of the clients' histories",
        &[
            "servers",
            "seed",
            "rounds",
            "s",
            "kills",
            "leaders",
            "upgrades",
            "faults",
            "transfers",
            "removals",
            "packets lost",
            "sockets reset",
            "stalls",
            "out of space",
            "repairs",
            "throttled periods",
            "served to crowds",
            "operations",
            "acknowledged",
            "refused",
            "unknown",
            "reads",
            "increments and appends",
            "objects",
            "undecided",
            "violations",
        ],
    );
    for row in rows {
        let faults: Vec<String> = row
            .done
            .faults
            .iter()
            .map(|(name, count)| format!("{name} {count}"))
            .collect();
        table.row(vec![
            row.servers.to_string(),
            row.seed.to_string(),
            row.rounds.to_string(),
            format!("{:.0}", row.seconds),
            row.done.kills.to_string(),
            row.done.leaders_killed.to_string(),
            row.done.upgrades.to_string(),
            faults.join(", "),
            row.done.transfers.to_string(),
            row.done.removals.to_string(),
            row.done.packets_lost.to_string(),
            row.done.sockets_reset.to_string(),
            row.done.stalls.to_string(),
            row.done.out_of_space.to_string(),
            row.done.repairs.to_string(),
            row.done.throttled_periods.to_string(),
            row.done.crowd_served.to_string(),
            row.counts.operations.to_string(),
            row.counts.acknowledged.to_string(),
            row.counts.refused.to_string(),
            row.counts.unknown.to_string(),
            row.counts.reads.to_string(),
            row.counts.sequenced.to_string(),
            row.counts.objects.to_string(),
            row.counts.undecided.to_string(),
            row.counts.violations.to_string(),
        ]);
    }
    table
}

fn production_table(rows: &[Row]) -> Table {
    let mut table = Table::new(
        "The production set-up: what the checkers read",
        &[
            "servers",
            "uses of revoked tokens",
            "lock handovers",
            "registrations",
            "slowest convergence, ms",
            "restores",
        ],
    );
    for (row, it) in rows.iter().filter_map(|row| Some((row, row.production?))) {
        let cells = [
            row.servers as u64,
            it.revoked_uses,
            it.lock_handovers,
            it.registrations,
            it.converged_ms,
            it.restores,
        ];
        table.row(cells.map(|cell| cell.to_string()).to_vec());
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_host_does_not_allow_is_named_and_not_run() {
        let (faults, missing) = allowed(&[], true, &Place::bare());
        assert!(faults.contains(&Fault::Kill) && faults.contains(&Fault::Rot));
        assert!(missing.contains(&Fault::Cut) && missing.contains(&Fault::Power));
        assert_eq!(faults.len() + missing.len(), Fault::all().len());
    }

    /// A fault that no server notices tests nothing. For example, snapshots can fit into the last blocks of
    /// a full disk while the log recycles its segments.
    #[test]
    fn a_fault_without_effect_fails_the_run() {
        let mut done = Done::default();
        done.faults.insert(Fault::Full.name(), 10);
        assert!(done.check_effects().is_err());
        done.out_of_space = 1;
        assert!(done.check_effects().is_ok());
        done.faults.insert(Fault::Loss.name(), 10);
        assert!(done.check_effects().is_err());
        done.packets_lost = 1;
        assert!(done.check_effects().is_ok());
        done.faults.insert(Fault::Rot.name(), 10);
        assert!(done.check_effects().is_err());
        done.repairs = 1;
        assert!(done.check_effects().is_ok());
    }

    /// A run that finds a violation still writes a report, with the actual number of violations.
    #[test]
    fn a_run_that_finds_something_is_reported_too() {
        let root = tempfile::tempdir().expect("a temporary directory");
        let common = Common {
            data_dir: Some(root.path().join("data")),
            keep_data: false,
            allow_tmpfs: true,
            report_dir: root.path().join("reports"),
            no_report: false,
            network: None,
        };
        let site = common.site().expect("a place");
        let mut report = common.report("reliability/nemesis", &site);
        let row = Row {
            filled: Vec::new(),
            servers: 3,
            seed: 7,
            rounds: 1,
            seconds: 1.0,
            done: Done::default(),
            production: None,
            rust_client: None,
            counts: Counts {
                violations: 41,
                ..Counts::default()
            },
        };
        let lost = Error::Violation(format!("a write is lost in {}\n...", root.path().display()));
        let line = first_line(&lost, root.path());
        assert_eq!(line, "PROMISE BROKEN: a write is lost in DATA");
        let ended = conclude(&common, &mut report, &[row], Some(lost));
        assert!(matches!(ended, Err(Error::Violation(_))), "{ended:?}");
        let folder = root.path().join("reports/reliability/nemesis");
        let run = std::fs::read_dir(folder).expect("a report").next();
        let run = run.expect("one").expect("it can be read").path();
        let text = std::fs::read_to_string(run.join("report.md")).expect("its text");
        assert!(text.contains(" 41 |"), "{text}");
    }
}
