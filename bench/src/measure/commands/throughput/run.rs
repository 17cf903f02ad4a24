//! What the rows of `throughput` share: two clusters, their alternating slices, and the table.

use serde_json::json;

use super::{IN_FLIGHT, Options};
use crate::{
    Error, Result,
    harness::{
        cluster::{Cluster, Product, curia::Flags},
        command::{Progress, Site, curia_at},
        process::{ProcessSample, resident_bytes},
        report::{
            Report,
            spread::{SLICES_PUBLISHED_MIN, Spread},
            table::{Table, group, optional},
        },
    },
    measure::{
        load::{Outcome, Rung, Shape, Unwatched, quantile_ms},
        subject::{Protocol, Subject},
    },
};

/// The name of the path through a client agent.
pub(super) const THROUGH_AN_AGENT: &str = "client agent, TLS, ACLs:";
pub(super) const BUILDS: [&str; 2] = ["before", "after"];

/// One slice of a closed loop. The costs are those of all servers.
pub(super) struct Sample {
    outcome: Outcome,
    cpu_ns: u64,
    written_bytes: u64,
    resident_bytes: u64,
    keys: usize,
    servers: usize,
}

impl Sample {
    fn take(subject: &mut Subject, rung: &Rung) -> Result<Self> {
        let costs = |cluster: &Cluster| {
            (cluster.pids().into_iter()).try_fold([0; 2], |[cpu_ns, bytes], pid| {
                ProcessSample::of(pid).map(|it| [cpu_ns + it.cpu_ns, bytes + it.write_bytes])
            })
        };
        let before = costs(subject.cluster())?;
        let outcome = subject.drive_without_failure(rung, &mut Unwatched)?;
        subject.cluster().wait_idle()?;
        let after = costs(subject.cluster())?;
        let resident = subject.cluster().pids().into_iter().map(resident_bytes);
        Ok(Self {
            outcome,
            cpu_ns: after[0] - before[0],
            written_bytes: after[1] - before[1],
            resident_bytes: resident.sum::<Result<_>>()?,
            keys: subject.ledger().shape().keys,
            servers: subject.cluster().nodes().len(),
        })
    }

    fn per_request(&self, total: u64) -> Option<f64> {
        Some(total as f64 / self.outcome.succeeded() as f64)
    }
}

/// A figure's name, and its value in a slice if it has one.
pub(super) type Figure<T> = (&'static str, fn(&T) -> Option<f64>);

pub(super) const RATE: Figure<Sample> = ("per s", |it| Some(it.outcome.rate()));
pub(super) const P50_MS: Figure<Sample> = ("p50 ms", |it| quantile_ms(&it.outcome.latency, 0.5));
pub(super) const CPU_US: Figure<Sample> = ("CPU µs of all servers", |it| {
    it.per_request(it.cpu_ns / 1000)
});
pub(super) const DISK_BYTES: Figure<Sample> = ("disk bytes per server", |it| {
    it.per_request(it.written_bytes / it.servers as u64)
});
pub(super) const RESIDENT: Figure<Sample> = ("resident bytes per key", |it| {
    Some(it.resident_bytes as f64 / (it.servers * it.keys) as f64)
});

/// One run of the subcommand.
pub(super) struct Run {
    pub(super) builds: [Product; 2],
    pub(super) site: Site,
    pub(super) progress: Progress,
    servers: usize,
    slices: usize,
    report: Report,
    table: Table,
}

impl Run {
    pub(super) fn new(options: &Options) -> Result<Self> {
        let builds = [
            curia_at("--before", &options.before)?,
            options.curia.product()?,
        ];
        let site = options.common.site()?;
        let mut report = options.common.report("throughput", &site);
        report.about("Servers, client agents and the load generator share these cores.");
        for (name, build) in BUILDS.into_iter().zip(&builds) {
            report.setting(name, build.version());
        }
        let shape = options.shape.shape();
        let title = format!(
            "{} servers, default flags, {} + {} bytes: medians of the slices, and their ranges",
            options.servers, shape.key_bytes, shape.value_bytes
        );
        let columns = [
            "load",
            "keys",
            "figure",
            "before",
            "after",
            "after ÷ before",
            "÷ of means",
            "slices",
        ];
        Ok(Self {
            builds,
            site,
            progress: Progress::new(),
            servers: options.servers,
            slices: options.slices.into(),
            report,
            table: Table::new(title, &columns),
        })
    }

    /// Starts a cluster of each build, and writes its keys.
    pub(super) fn start(&mut self, shape: Shape) -> Result<[Subject; 2]> {
        let mut start = |at: usize| -> Result<Subject> {
            self.progress.say(format!("{}: write {shape}", BUILDS[at]));
            let (build, place) = (self.builds[at].clone(), self.site.place().beside(at));
            let flags = Flags(Vec::new());
            let mut subject =
                Subject::start_with(build, &flags, Protocol::Native, self.servers, shape, &place)?;
            subject.fill_with(IN_FLIGHT, &mut self.progress)?;
            Ok(subject)
        };
        Ok([start(0)?, start(1)?])
    }

    /// Takes the slices of both builds in alternating order, and adds a row for each figure. `slice` gets the
    /// number of the build.
    pub(super) fn in_turns<T>(
        &mut self,
        load: &str,
        subjects: [&mut Subject; 2],
        figures: &[Figure<T>],
        mut slice: impl FnMut(usize, &mut Subject) -> Result<T>,
    ) -> Result<[Vec<T>; 2]> {
        let mut samples = [Vec::new(), Vec::new()];
        for round in 0..self.slices {
            for at in [round % 2, 1 - round % 2] {
                self.progress
                    .say(format!("{load}, {}, slice {}", BUILDS[at], round + 1));
                subjects[1 - at].cluster().wait_idle()?;
                let sample = self.at_most_twice(load, at, subjects[at], |it| slice(at, it))?;
                samples[at].push(sample);
            }
        }
        let keys = subjects[0].ledger().shape().keys;
        for (name, figure) in figures {
            let values = samples
                .each_ref()
                .map(|it| Vec::from_iter(it.iter().map(figure)));
            self.record(load, keys, name, &values);
        }
        Ok(samples)
    }

    /// Repeats a slice that fails, as after an election, and says so in the report.
    fn at_most_twice<T>(
        &mut self,
        load: &str,
        at: usize,
        subject: &mut Subject,
        mut slice: impl FnMut(&mut Subject) -> Result<T>,
    ) -> Result<T> {
        let why = match slice(subject) {
            Err(Error::Server(why)) => why,
            result => return result,
        };
        let why = why.lines().next().unwrap_or_default();
        (self.report).note(format!(
            "REPEATED a slice of {}, {load}: {why}.",
            BUILDS[at]
        ));
        let leader = subject.cluster().wait_ready()?;
        // A load through a client agent has one address, and the agent finds the leader.
        if !load.starts_with(THROUGH_AN_AGENT) {
            subject.aim(&[leader]);
        }
        slice(subject)
    }

    /// Measures a closed loop after one slice of warm-up. Returns the rate of each build over all slices.
    pub(super) fn compare(
        &mut self,
        path: &str,
        mut subjects: [&mut Subject; 2],
        rung: &Rung,
        figures: &[Figure<Sample>],
    ) -> Result<[f64; 2]> {
        let op = format!("{:?}", rung.op).to_lowercase();
        let load = format!("{path} {op}, {} in flight", group(rung.in_flight as i64));
        self.progress.say(format!("{load}: warm up"));
        for (at, subject) in subjects.iter_mut().enumerate() {
            self.at_most_twice(&load, at, subject, |it| Sample::take(it, rung))?;
        }
        let samples = self.in_turns(&load, subjects, figures, |_, it| Sample::take(it, rung))?;
        Ok(samples.map(|samples| {
            let mut all = Outcome::default();
            samples.iter().for_each(|it| all.merge(&it.outcome));
            all.rate()
        }))
    }

    fn record(&mut self, load: &str, keys: usize, figure: &str, values: &[Vec<Option<f64>>; 2]) {
        let [before, after] = values;
        let ratios = Spread::of(
            before
                .iter()
                .zip(after)
                .filter_map(|(a, b)| Some((*b)? / (*a)?)),
        );
        let spreads = values
            .each_ref()
            .map(|it| Spread::of(it.iter().flatten().copied()));
        let mean =
            |at: usize| values[at].iter().flatten().sum::<f64>() / spreads[at].count() as f64;
        let cells = vec![
            load.into(),
            group(keys as i64),
            figure.into(),
            spreads[0].to_string(),
            spreads[1].to_string(),
            ratios.to_string(),
            optional(Some(mean(1) / mean(0)).filter(|it| it.is_finite())),
            format!("{} / {}", spreads[0].count(), spreads[1].count()),
        ];
        self.progress.line(cells.join(" | "));
        self.table.row(cells);
        (self.report).raw(&json!({"load": load, "keys": keys, "figure": figure, "before": before, "after": after}));
    }

    /// Verifies that every acknowledged write can be read.
    pub(super) fn read_back(&mut self, subjects: [&mut Subject; 2]) -> Result<()> {
        self.progress.say("read every key back");
        subjects.into_iter().try_for_each(|subject| {
            let leader = subject.aim_at_leader()?;
            subject.verify(leader).map(drop)
        })
    }

    pub(super) fn into_report(mut self, is_complete: bool) -> Report {
        self.progress.clear();
        self.report.table(self.table);
        self.report.note(format!(
            "A ratio is that of neighbouring slices. A published figure needs {SLICES_PUBLISHED_MIN} slices or more. \
             CPU time and disk bytes are per request, by the kernel's counts for the servers' processes."
        ));
        self.report.note(match is_complete {
            true => "Every key was read back, except in the clusters with a client agent.",
            false => "INCOMPLETE: a part of the run failed.",
        });
        self.report
    }
}
