//! `curia benchmark`: measures puts or gets in a running cluster.
//!
//! Invariant: once a key may have been written, every way out removes the keys, or prints the command that does.

mod flags;
mod keys;
mod progress;
mod report;
mod room;

use std::{
    sync::{Arc, mpsc},
    thread,
    time::Duration,
};

use curia_load::{
    Op,
    benchmark::{Agent, Benchmark, Control, Measurement, Protocol, Workload},
};
use curia_membership::status::bytes_text;
pub(crate) use flags::BenchmarkFlags;
use keys::Keys;
use progress::Phase;
use report::Report;
use rustix::process::{Resource, getrlimit, setrlimit};

use crate::{
    client::{Client, flags::ClientFlags, load},
    error::{CliError, Context},
    format::{
        durations,
        output::{note, say, write_out},
    },
    process::child::{Event, take_signals},
};

/// Before the keys are deleted a second time, since a write that has failed may still be applied.
const LATE_WRITE_PAUSE: Duration = Duration::from_secs(1);

pub(crate) fn run(flags: &BenchmarkFlags) -> Result<(), CliError> {
    let is_json = flags.format.json()?;
    // The workload has the read mode.
    let client = Client::new(&ClientFlags {
        stale: false,
        ..flags.client.clone()
    })?;
    Plan::new(flags, client)
        .and_then(|plan| plan.run(is_json))
        .context("Error")
}

/// A benchmark that has passed all checks, and has written no key yet.
struct Plan<'a> {
    flags: &'a BenchmarkFlags,
    client: Client,
    agent: Arc<Agent>,
    workload: Workload,
    keys: Keys,
}

impl<'a> Plan<'a> {
    fn new(flags: &'a BenchmarkFlags, client: Client) -> Result<Self, CliError> {
        let workload = flags.workload()?;
        let agent = Arc::new(client.load_agent(&flags.client.tls)?);
        let shards = match (load::placement(&agent, &flags.client), workload.protocol) {
            (Ok(placement), _) => placement.shards(),
            (Err(why), Protocol::Native) => {
                return Err(CliError(format!("{why}. Use -protocol=http")));
            }
            (Err(why), Protocol::Http) => {
                note(format_args!(
                    "The number of shards is unknown, so all keys are in one: {why}"
                ));
                1
            }
        };
        flags.check_concurrency(shards)?;
        let keys = Keys::new(flags, shards)?;
        room::check(&client, keys.bytes())?;
        keys.check_access(&client, flags.allow_audit)?;
        Ok(Self {
            flags,
            client,
            agent,
            workload,
            keys,
        })
    }

    fn run(&self, is_json: bool) -> Result<(), CliError> {
        self.announce();
        raise_descriptor_limit();
        let control = Control::default();
        let (events, received) = mpsc::channel();
        take_signals(events.clone())?;
        let begin = |phase| {
            let _ = events.send(Event::News(phase));
        };
        let (measured, removed) = thread::scope(|scope| {
            scope.spawn(|| progress::follow(received, &control, &self.keys));
            let measured = self.measure(&control, begin);
            begin(Phase::Removal);
            let removed = self.remove_keys(&control);
            begin(Phase::End);
            (measured, removed)
        });
        let reported = measured.and_then(|it| self.report(&it, control.is_stopped(), is_json));
        match (reported, removed) {
            (Err(first), Err(second)) => Err(CliError(format!("{first}\nError: {second}"))),
            (reported, removed) => reported.and(removed),
        }
    }

    fn announce(&self) {
        let Workload {
            op,
            protocol,
            concurrency,
            rate,
            threads,
            ..
        } = self.workload;
        let requests = match (protocol, op) {
            (Protocol::Http, Op::Put) => "HTTP puts",
            (Protocol::Http, Op::Get) => "HTTP gets",
            (Protocol::Native, Op::Put) => "native puts",
            (Protocol::Native, Op::Get) => "native gets",
        };
        let pace = rate.map_or_else(String::new, |rate| format!("{rate} per second, at most "));
        note(format_args!(
            "Requests: {requests} to {} for {}, {pace}{concurrency} in flight\nThreads:  {threads}\nKeys:     {} ({}) below {}",
            self.agent.address,
            durations::print(self.flags.duration),
            self.keys.count,
            bytes_text(self.keys.bytes()),
            self.keys.prefixes.join(", ")
        ));
        note(
            "Warning: the benchmark's writes displace the watch history, and so erase the former values that \
             `curia kv history` shows, of all keys. A watch that is slow or reconnects may have to read all its keys \
             again. The load also replaces the figures of `curia operator top` and the dashboard's plots.",
        );
    }

    /// Its connections are closed on return, so that the removal finds room for its own.
    fn measure(&self, control: &Control, begin: impl Fn(Phase)) -> Result<Measurement, CliError> {
        let phases = || {
            let keys = self.keys.set(self.workload.protocol);
            let mut benchmark = Benchmark::connect(&self.agent, self.workload, &keys, control)?;
            benchmark.fill()?;
            begin(Phase::WarmUp);
            benchmark.warm_up(self.flags.warm_up)?;
            begin(Phase::Measurement);
            benchmark.measure(self.flags.duration)
        };
        phases().map_err(|error| match error {
            curia_load::Error::Connect { .. } => {
                CliError(format!("{error}. Check the agent, or lower -concurrency"))
            }
            _ => CliError(error.to_string()),
        })
    }

    fn remove_keys(&self, control: &Control) -> Result<(), CliError> {
        self.keys.remove(&self.client)?;
        if control.failed() > 0 {
            thread::sleep(LATE_WRITE_PAUSE);
            self.keys.remove(&self.client)?;
        }
        note("The keys are removed.");
        Ok(())
    }

    fn report(
        &self,
        measurement: &Measurement,
        is_interrupted: bool,
        is_json: bool,
    ) -> Result<(), CliError> {
        let failed = measurement.outcome.failed();
        let requests = measurement.outcome.succeeded() + failed;
        if requests == 0 {
            return Err(CliError(
                "the benchmark ended before any request was measured".into(),
            ));
        }
        let report = Report::new(self.workload, &self.keys, measurement, is_interrupted);
        match is_json {
            true => {
                say(serde_json::to_string_pretty(&report).context("cannot encode the result")?)?
            }
            false => write_out(report.table().as_bytes())?,
        }
        for warning in &report.warnings {
            note(format_args!("Warning: {warning}."));
        }
        match (is_interrupted, failed) {
            (true, _) => Err(CliError("the benchmark was interrupted".into())),
            (false, 0) => Ok(()),
            (false, _) => Err(CliError(format!("{failed} of {requests} requests failed"))),
        }
    }
}

/// HTTP takes a descriptor for each request in flight. If they do not suffice, connecting reports that.
fn raise_descriptor_limit() {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    let _ = setrlimit(Resource::Nofile, limit);
}
