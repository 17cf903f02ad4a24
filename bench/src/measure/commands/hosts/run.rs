//! Starts one cluster on the hosts, and measures each level of load with the counters of all machines.

use std::{
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use super::{
    Options,
    findings::{Level, Observed},
};
use crate::{
    Result,
    harness::{
        cluster::{
            Cluster, Product, READY_MAX,
            secured::{Credentials, PROCESS_NAME},
        },
        command::Progress,
        remote::{
            Host, in_parallel,
            protocol::{Request, Usage},
        },
        report::{Report, row::Row},
    },
    measure::{
        commands::latency::{FLOOR_ROUNDS, condition},
        counters::{Meter, Metrics},
        floor::{Floor, Load as FloorLoad},
        load::{Ledger, Op, Rung, ShardedFrames},
        pauses::{PauseProbe, queued_time},
        runner::Runner,
        slice::Slice,
        subject::{Protocol, Subject, generator},
    },
};

/// The fewest rounds in a slice of the floor, and the rounds that warm it up.
const FLOOR_ROUNDS_MIN: u64 = 20;
/// The time to which a slice of the floor is shortened between distant hosts.
const FLOOR_SLICE: Duration = Duration::from_secs(1);
const GATHER_INTERVAL: Duration = Duration::from_millis(200);

/// The state of a run.
pub(super) struct Run<'a> {
    pub(super) options: &'a Options,
    pub(super) product: Product,
    pub(super) credentials: Credentials,
    pub(super) progress: Progress,
    pub(super) report: Report,
    pub(super) levels: Vec<Level>,
}

/// A running cluster and its hosts.
struct Deployment<'a> {
    subject: Subject,
    hosts: &'a [Arc<Host>],
    shards: u16,
}

impl Run<'_> {
    /// Measures a cluster with one server on each of `hosts`.
    pub(super) fn measure_cluster(&mut self, hosts: &[Arc<Host>], shards: u16) -> Result<()> {
        let options = self.options;
        self.progress.say("start the servers");
        let mut ledger = Ledger::new(options.shape.shape())?;
        ledger.place_on_shards(shards);
        let mut cluster = Cluster::on_hosts(self.product.clone(), hosts, self.credentials.clone());
        cluster.add_argument(&format!("-shards={shards}"));
        if options.remote.allow_tmpfs {
            cluster.add_argument("-set=insecure.volatile_data_dir=true");
        }
        cluster.start_all(&options.server.flags)?;
        let mut deployment = Deployment {
            subject: Subject::without_disk(cluster, Protocol::Native, ledger)?,
            hosts,
            shards,
        };
        deployment.switch(Protocol::Native)?;
        deployment.aim_at_leader_of_all()?;
        self.progress.say("write every key");
        deployment.subject.fill(&mut self.progress)?;
        condition(
            options.condition_seconds,
            &mut deployment.subject,
            &mut self.progress,
            &mut self.report,
        )?;
        for &protocol in &options.protocol {
            deployment.switch(protocol)?;
            for &in_flight in &options.ladder.in_flight {
                self.measure_level(&mut deployment, in_flight)?;
            }
        }
        self.progress.say("read every key back");
        deployment.subject.verify().map(drop)
    }

    fn measure_level(&mut self, deployment: &mut Deployment<'_>, in_flight: usize) -> Result<()> {
        let ladder = &self.options.ladder;
        let shape = self.options.shape.shape();
        let servers = deployment.hosts.len();
        let label = format!(
            "{} {}",
            deployment.subject.label(),
            count(deployment.shards.into(), "shard")
        );
        let title = format!(
            "{}, {label}, {in_flight} in flight",
            count(servers, "server")
        );
        self.progress.say(&title);
        let leader = deployment.aim_at_leader_of_all()?;
        let rung = ladder.slice(in_flight, ladder.rounds);
        deployment.subject.warm_up(&rung, ladder.warm_up)?;
        let mut floor = None;
        if in_flight == 1 && ladder.op == Op::Put {
            floor = Some(deployment.start_floor(leader, FloorLoad::of_put(shape))?);
        }
        let mut observed = Observed::new(servers);
        let subjects = 1 + usize::from(floor.is_some());
        let slices = Runner::new(ladder.rounds as usize).run(subjects, |step| {
            if !self.options.remote.allow_tmpfs {
                in_parallel(deployment.hosts, |host| {
                    host.ask::<()>(&Request::AwaitIdleDisk)
                })?;
            }
            match &mut floor {
                Some((floor, rounds)) if step.subject == 1 => {
                    floor.measure_with(&Meter::default(), *rounds, true)
                }
                _ => deployment.measure_slice(&rung, &mut observed, &mut self.progress),
            }
        })?;
        let mut row = Row::new(label, servers, &rung, shape, &slices[0]);
        self.report.latencies(row.tag(), &slices[0]);
        if let Some(floors) = slices.get(1) {
            row.set_floor(&slices[0], floors);
            let tag = format!("floor-for-{}", row.tag());
            self.report.latencies(tag, floors);
        }
        self.progress.line(format!("{title}: {}", row.summary()));
        self.levels.push(Level {
            row,
            leader,
            observed,
        });
        Ok(())
    }
}

impl Deployment<'_> {
    /// Uses `protocol` from now on. Native requests go to their shard's executor, as those of the client library do.
    fn switch(&mut self, protocol: Protocol) -> Result<()> {
        self.subject.switch(protocol)?;
        if protocol == Protocol::Native && self.shards > 1 {
            let cluster = self.subject.cluster();
            let load = generator(
                cluster,
                ShardedFrames(self.shards),
                cluster.server_addresses(),
            )?;
            self.subject.set_load(load)?;
        }
        Ok(())
    }

    /// Waits until one server leads all shards, sends to it from now on, and returns its position.
    fn aim_at_leader_of_all(&mut self) -> Result<usize> {
        let deadline = Instant::now() + READY_MAX;
        loop {
            let leader = self.subject.aim_at_leader()?;
            match self.subject.cluster().check_leads_all(leader, self.shards) {
                Ok(()) => return Ok(leader),
                Err(error) if Instant::now() > deadline => return Err(error),
                Err(_) => thread::sleep(GATHER_INTERVAL),
            }
        }
    }

    /// Starts a floor whose leader is on the host of the cluster's, and returns it with the rounds of one slice.
    fn start_floor(&self, leader: usize, load: FloorLoad) -> Result<(Floor, u64)> {
        let mut hosts = self.hosts.to_vec();
        hosts.swap(0, leader);
        let mut floor = Floor::on_hosts(&hosts, load)?;
        let warm_up = floor.measure_with(&Meter::default(), FLOOR_ROUNDS_MIN, true)?;
        let rounds = (warm_up.outcome.rate() * FLOOR_SLICE.as_secs_f64()) as u64;
        Ok((floor, rounds.clamp(FLOOR_ROUNDS_MIN, FLOOR_ROUNDS)))
    }

    /// Runs one slice, and adds what the machines did meanwhile to `observed`.
    fn measure_slice(
        &mut self,
        rung: &Rung,
        observed: &mut Observed,
        progress: &mut Progress,
    ) -> Result<Slice> {
        self.subject.connect(rung.in_flight)?;
        let metrics_before = Metrics::of(self.subject.cluster());
        let begin = Request::BeginSlice(PROCESS_NAME.into());
        in_parallel(self.hosts, |host| host.ask::<()>(&begin))?;
        let probe = PauseProbe::start();
        let queued_before = queued_time();
        let slice = Meter::default().measure(|| self.subject.drive(rung, progress))?;
        let generator_cpu_ns = slice.cost.generator_cpu_ns;
        observed.generator_runnable +=
            Duration::from_nanos(generator_cpu_ns) + (queued_time() - queued_before);
        observed.generator_pauses.merge(&probe.stop());
        let usages = in_parallel(self.hosts, |host| host.ask::<Usage>(&Request::EndSlice));
        self.subject.cluster().check_alive()?;
        let usages = usages?;
        let mut cost = usages[0].cost.clone();
        for usage in &usages[1..] {
            cost.merge(&usage.cost);
        }
        for (pauses, usage) in observed.host_pauses.iter_mut().zip(&usages) {
            pauses.merge(&usage.pauses);
        }
        cost.generator_cpu_ns = generator_cpu_ns;
        Metrics::of(self.subject.cluster()).record_since(&metrics_before, &mut cost);
        Ok(Slice { cost, ..slice })
    }
}

/// `1 shard`, `8 shards`.
fn count(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}
