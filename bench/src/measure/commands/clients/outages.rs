//! `curia-bench clients --scenes`: measures how a fleet returns after outages of the servers.
//!
//! The fleet's agents are alive all the time, so each verdict on one is false. One further agent is killed in each scene,
//! which shows that the servers do not simply stop judging.

use std::{
    net::SocketAddr,
    sync::{Arc, OnceLock},
    thread::{self, sleep},
    time::{Duration, Instant},
};

use curia_harness::acl::ROOT;
use serde::Serialize;
use serde_json::Value;

use super::{
    Options, POLL_INTERVAL, fleet::Fleet, generator::Reads, records, scene::Scene, servers::Servers,
};
use crate::{
    Error, Result,
    harness::{
        cluster::wait_until,
        command::Progress,
        http::Api,
        report::table::{Table, cells},
    },
    verify::nemesis::network::Place,
};

/// How long all agents must stay attached for the fleet to count as back.
const STABLE: Duration = Duration::from_secs(3);
/// Timeout of a probe at one server.
const PROBE_MAX: Duration = Duration::from_secs(2);

const ABOUT: &str = "Times count from the end of the outage, when one further agent is killed. \
    False verdicts are the live agents that were marked as failed at least once.";

#[derive(Serialize)]
struct Row {
    scene: Scene,
    clients: u32,
    #[serde(flatten)]
    times: Times,
    /// Both are `None` if the servers did not recover enough to tell.
    false_verdicts: Option<usize>,
    lost_locks: Option<usize>,
    /// From the start of the outage.
    handshakes_per_agent: f64,
}

/// Times from the end of an outage; `None` for what did not happen within `--wait-seconds`.
#[derive(Default, Serialize)]
struct Times {
    first_write_s: Option<f64>,
    all_attached_s: Option<f64>,
    lock_released_s: Option<f64>,
    /// The longest delay of the agents' timers. If it is seconds, the generator lacked CPU time.
    generator_lag_s: f64,
}

impl Row {
    /// Why the scene has failed, if it has.
    fn violation(&self) -> Option<String> {
        let what = match self.false_verdicts.zip(self.lost_locks).unwrap_or((0, 0)) {
            (0, 0) if self.times.first_write_s.is_none() => "no write succeeded".into(),
            (0, 0) if self.times.all_attached_s.is_none() => "the fleet did not return".into(),
            (0, 0) if self.times.lock_released_s.is_none() => "the dead agent kept its lock".into(),
            (0, 0) => return None,
            (verdicts, locks) => format!(
                "{verdicts} live agents were marked as failed, and {locks} lost their locks"
            ),
        };
        Some(format!("in the scene {}, {what}", self.scene.name()))
    }
}

/// Runs the scenes in this order, with one fleet.
pub(super) fn run(options: &Options, scenes: &[Scene]) -> Result<()> {
    let (product, site) = (options.curia.product()?, options.common.site()?);
    let mut report = options.common.report("outages", &site);
    report.about(ABOUT);
    report.setting("curia", product.version());
    let _place = Place::enter();
    let mut progress = Progress::new();
    let mut servers = Servers::start(product, &site)?;
    let mut fleet = populate(options, &mut servers, &mut progress)?;
    let mut rows: Vec<Row> = Vec::new();
    let mut outcome = Ok(());
    for scene in scenes {
        progress.say(scene.name());
        match measure(options, *scene, &mut servers, &mut fleet) {
            Ok(row) => {
                progress.line(
                    row.violation()
                        .unwrap_or_else(|| format!("the scene {} has passed", scene.name())),
                );
                report.raw(&row);
                rows.push(row);
            }
            Err(error) => outcome = Err(error),
        }
        if outcome.is_err() || rows.iter().any(|it| it.times.all_attached_s.is_none()) {
            break;
        }
    }
    progress.clear();
    report.table(table(options, &rows));
    options.common.finish(&report)?;
    outcome?;
    let violations = Vec::from_iter(rows.iter().filter_map(Row::violation));
    match violations.is_empty() {
        true => Ok(()),
        false => Err(Error::Violation(violations.join("; "))),
    }
}

/// Starts the fleet. Watchers and the RSA key come last, because they would slow the joins.
fn populate(options: &Options, servers: &mut Servers, progress: &mut Progress) -> Result<Fleet> {
    let (begun, count, watchers) = (Instant::now(), options.clients, options.watchers);
    progress.say("create tokens and services");
    let services = records::create(servers.settle()?, count + 1)?;
    progress.say(format!("start {count} clients"));
    let mut fleet = Fleet::start(&servers.plan(0..count))?;
    progress.say("start the watchers");
    fleet.start_reads(Reads { watchers, services })?;
    progress.line(format!(
        "{count} clients were set up in {:.1?}",
        begun.elapsed()
    ));
    if let Some(bits) = &options.rsa_bits {
        progress.say("create an RSA key");
        servers.use_rsa(bits)?;
    }
    Ok(fleet)
}

fn measure(
    options: &Options,
    scene: Scene,
    servers: &mut Servers,
    fleet: &mut Fleet,
) -> Result<Row> {
    let (count, server) = (options.clients, servers.settle()?);
    let victim = Fleet::start(&servers.plan(count..count + 1))?;
    fleet.wait_attached()?;
    let before = wait_until("all clients alive", || {
        let since = records::alive_since(server, 0..count + 1)?;
        Ok(since.iter().all(Option::is_some).then_some(since))
    })?;
    records::lock(server, 0..count + 1)?;

    let (leader, handshakes) = (servers.cluster.wait_ready()?, fleet.state()?.handshakes);
    scene.play(&mut servers.cluster, leader)?;
    drop(victim);
    let times = observe(options, servers, fleet)?;
    let handshakes = fleet.state()?.handshakes - handshakes;

    let server = servers.running()[0];
    let losses = times.first_write_s.map(|_| -> Result<(usize, usize)> {
        let after = records::alive_since(server, 0..count)?;
        let failed = before.iter().zip(&after).filter(|(old, new)| old != new);
        Ok((
            failed.count(),
            records::without_lock(server, 0..count)?.len(),
        ))
    });
    let (false_verdicts, lost_locks) = match losses {
        // The scene has failed anyway, and its times are still of use.
        Some(Err(_)) if times.all_attached_s.is_none() => (None, None),
        losses => losses.transpose()?.unzip(),
    };
    Ok(Row {
        scene,
        clients: count,
        times,
        false_verdicts,
        lost_locks,
        handshakes_per_agent: handshakes as f64 / f64::from(count),
    })
}

/// Waits until the fleet is back and the dead agent's lock is released.
fn observe(options: &Options, servers: &mut Servers, fleet: &mut Fleet) -> Result<Times> {
    let (begun, patience) = (Instant::now(), Duration::from_secs(options.wait_seconds));
    let written = probe(servers.running(), begun, |api| {
        api.call_once("PUT", "kv/probe", ROOT, &Value::Null).is_ok()
    });
    let lock = format!("kv/{}", records::lock_key(options.clients));
    let released = probe(servers.running(), begun, move |api| {
        let rows = api.call_once("GET", &lock, ROOT, &Value::Null);
        rows.is_ok_and(|rows| !rows[0]["Session"].is_string())
    });
    let (mut times, mut attached_at) = (Times::default(), None::<Duration>);
    loop {
        sleep(POLL_INTERVAL);
        servers.cluster.check_alive()?;
        let (state, now) = (fleet.state()?, begun.elapsed());
        let is_stable = |since: &Duration| now >= *since + STABLE;
        // Before the first write, agents may be attached to a server that is of no use.
        let is_back = state.attached == options.clients && written.get().is_some();
        attached_at = is_back.then(|| attached_at.unwrap_or(now));
        let back_at = attached_at.filter(is_stable);
        times = Times {
            first_write_s: written.get().map(Duration::as_secs_f64),
            all_attached_s: times.all_attached_s.or(back_at.map(|it| it.as_secs_f64())),
            lock_released_s: released.get().map(Duration::as_secs_f64),
            generator_lag_s: times.generator_lag_s.max(state.lag.as_secs_f64()),
        };
        // False verdicts may follow the true one.
        let is_over = times.all_attached_s.is_some() && released.get().is_some_and(is_stable);
        if is_over || now >= patience {
            return Ok(times);
        }
    }
}

/// Asks the servers in turn on a thread, and gives the time from `begun` until `holds`. Dropping the result ends it.
fn probe(
    servers: Vec<SocketAddr>,
    begun: Instant,
    holds: impl Fn(&mut Api) -> bool + Send + 'static,
) -> Arc<OnceLock<Duration>> {
    let result = Arc::<OnceLock<Duration>>::default();
    let wanted = Arc::downgrade(&result);
    thread::spawn(move || {
        for server in servers.iter().cycle() {
            let Some(result) = wanted.upgrade() else {
                return;
            };
            if holds(&mut Api::new(*server, PROBE_MAX)) {
                result.get_or_init(|| begun.elapsed());
                return;
            }
            sleep(POLL_INTERVAL);
        }
    });
    result
}

fn table(options: &Options, rows: &[Row]) -> Table {
    let key = (options.rsa_bits.as_ref()).map_or("ECDSA".into(), |bits| format!("RSA-{bits}"));
    let (clients, watchers) = (options.clients, options.clients * options.watchers);
    let title =
        format!("{clients} client agents with {watchers} watchers, on 3 servers with {key} keys");
    let mut table = Table::new(title, &[]);
    for row in rows {
        table.push(cells! {
            "scene" => row.scene.name(),
            "first write, s" => row.times.first_write_s,
            "all attached, s" => row.times.all_attached_s,
            "false verdicts" => row.false_verdicts,
            "lost locks" => row.lost_locks,
            "handshakes per agent" => row.handshakes_per_agent,
            "dead agent's lock released, s" => row.times.lock_released_s,
            "generator's lag, s" => row.times.generator_lag_s,
        });
    }
    table
}
