//! What the rows of `throughput` share: two clusters, the runner's preset, and the table.

use serde_json::json;

use super::{IN_FLIGHT, Options};
use crate::{
    Error, Result,
    harness::{
        cluster::{Product, curia::Flags},
        command::{Progress, Site, curia_at},
        process::resident_bytes,
        report::{
            Report,
            spread::SLICES_PUBLISHED_MIN,
            table::{Table, group, optional},
        },
    },
    measure::{
        load::{Rung, Shape, Unwatched},
        runner::{Figure, Runner, ratios, spread},
        slice::Slice,
        subject::{Protocol, Subject},
    },
};

/// The name of the path through a client agent.
pub(super) const THROUGH_AN_AGENT: &str = "client agent, TLS, ACLs:";
pub(super) const BUILDS: [&str; 2] = ["before", "after"];

/// One slice of a closed loop, and the memory of all servers after it.
pub(super) struct Sample {
    slice: Slice,
    resident_bytes: u64,
    keys: usize,
    servers: usize,
}

impl Sample {
    fn take(subject: &mut Subject, rung: &Rung) -> Result<Self> {
        let slice = subject.measure_until_idle(rung.in_flight, |it| {
            it.drive_without_failure(rung, &mut Unwatched)
        })?;
        let resident = subject.cluster().pids().into_iter().map(resident_bytes);
        Ok(Self {
            slice,
            resident_bytes: resident.sum::<Result<_>>()?,
            keys: subject.ledger().shape().keys,
            servers: subject.cluster().nodes().len(),
        })
    }
}

pub(super) const RATE: Figure<Sample> = ("per s", |it| it.slice.rate());
pub(super) const P50_MS: Figure<Sample> = ("p50 ms", |it| it.slice.p50_ms());
pub(super) const CPU_US: Figure<Sample> = ("CPU µs of all servers", |it| it.slice.cpu_us());
pub(super) const DISK_BYTES: Figure<Sample> = ("disk bytes per server", |it| {
    let bytes = it.slice.cost.block_layer_bytes / it.servers as u64;
    it.slice.per_success(bytes)
});
pub(super) const RESIDENT: Figure<Sample> = ("resident bytes per key", |it| {
    Some(it.resident_bytes as f64 / (it.servers * it.keys) as f64)
});

/// One run of the subcommand.
pub(super) struct Run {
    pub(super) builds: [Product; 2],
    pub(super) site: Site,
    pub(super) progress: Progress,
    pub(super) runner: Runner,
    servers: usize,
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
            runner: Runner::new(options.slices.into()),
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

    /// Takes the slices of both builds, and adds a row for each figure. `slice` gets the number of the build.
    pub(super) fn measure<T>(
        &mut self,
        runner: Runner,
        load: &str,
        subjects: [&mut Subject; 2],
        figures: &[Figure<T>],
        mut slice: impl FnMut(usize, &mut Subject) -> Result<T>,
    ) -> Result<[Vec<T>; 2]> {
        let samples = runner.run_array(|step| {
            let at = step.subject;
            self.progress.say(format!("{load}, {}, {step}", BUILDS[at]));
            // The slice before may have been of either build.
            subjects[0].cluster().wait_idle()?;
            subjects[1].cluster().wait_idle()?;
            self.at_most_twice(load, at, subjects[at], |it| slice(at, it))
        })?;
        let keys = subjects[0].ledger().shape().keys;
        for figure in figures {
            self.record(load, keys, *figure, &samples);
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
        subjects: [&mut Subject; 2],
        rung: &Rung,
        figures: &[Figure<Sample>],
    ) -> Result<[f64; 2]> {
        let op = format!("{:?}", rung.op).to_lowercase();
        let load = format!("{path} {op}, {} in flight", group(rung.in_flight as i64));
        let runner = self.runner.with_warm_up();
        let samples = self.measure(runner, &load, subjects, figures, |_, it| {
            Sample::take(it, rung)
        })?;
        Ok(samples.map(|samples| {
            let slices = Vec::from_iter(samples.into_iter().map(|it| it.slice));
            Slice::total(&slices).outcome.rate()
        }))
    }

    fn record<T>(
        &mut self,
        load: &str,
        keys: usize,
        (name, figure): Figure<T>,
        samples: &[Vec<T>; 2],
    ) {
        let spreads = samples.each_ref().map(|it| spread(it, figure));
        let means = spreads[1].mean().zip(spreads[0].mean());
        let ratio_of_means = means.map(|(after, before)| after / before);
        let cells = vec![
            load.into(),
            group(keys as i64),
            name.into(),
            spreads[0].to_string(),
            spreads[1].to_string(),
            ratios(&samples[1], &samples[0], figure).to_string(),
            optional(ratio_of_means.filter(|it| it.is_finite())),
            format!("{} / {}", spreads[0].count(), spreads[1].count()),
        ];
        self.progress.line(cells.join(" | "));
        self.table.row(cells);
        let [before, after] = samples
            .each_ref()
            .map(|it| Vec::from_iter(it.iter().map(figure)));
        (self.report).raw(
            &json!({"load": load, "keys": keys, "figure": name, "before": before, "after": after}),
        );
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
