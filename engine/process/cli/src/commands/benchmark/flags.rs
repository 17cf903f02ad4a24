//! The flags of `curia benchmark`, their limits, and the defaults that depend on other flags.

use std::{thread::available_parallelism, time::Duration};

use clap::{Args, value_parser};
use curia_load::{
    Consistency, Op, VALUE_BYTES_MIN,
    benchmark::{Protocol, Workload},
};
use wire::limits;

use crate::{
    client::flags::ClientFlags,
    error::CliError,
    format::{durations, output::Format},
};

/// Most requests in flight for each shard, which is a server's limit for the native requests of each log.
const SHARD_CONCURRENCY_MAX: u32 = 16_384;
/// Most requests in flight.
const CONCURRENCY_MAX: i64 = 8 * SHARD_CONCURRENCY_MAX as i64;
/// Most bytes of values in flight, which is a server's limit too.
const IN_FLIGHT_BYTES_MAX: u64 = 64 << 20;
/// A schedule counts in nanoseconds, so its intervals must be longer than one.
const RATE_PER_SECOND_MAX: i64 = 100_000_000;
const THREADS_MAX: i64 = 256;
const DEFAULT_THREADS_MAX: usize = 8;
const KEYS_MAX: i64 = 100_000_000;
const DURATION_MAX: Duration = Duration::from_secs(24 * 3600);

/// Measures the rate and the latency of puts or gets in a running cluster.
///
///   curia benchmark -rate=1000
///   curia benchmark -protocol=native -concurrency=256
///   curia benchmark -op=get -prefix=team-a/ -format=json
///
/// It writes a fixed set of keys below a new, random prefix, sends requests for those keys, and
/// removes them, also on Ctrl-C. The token needs key:write on the prefix. A set of more than 4 MiB
/// also needs operator:read, and ten times its size free on every server.
///
/// Without -rate it sends as fast as the cluster answers, which slows other clients down. Its
/// writes displace the watch history, which erases what `curia kv history` shows: do not run it while
/// you investigate an incident. It refuses to run while an audit log is on. A run fails if a
/// measured request fails, or if it is stopped.
#[derive(Args, Debug)]
#[command(verbatim_doc_comment)]
pub(crate) struct BenchmarkFlags {
    /// What each request does
    #[arg(long, value_enum, default_value = "put")]
    op: Op,
    /// How requests are sent to the agent's HTTP address
    #[arg(long, value_enum, default_value = "http")]
    protocol: Protocol,
    /// Requests per second. Latency then counts from the time when a request was due [default: no limit]
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..=RATE_PER_SECOND_MAX))]
    pub(super) rate: Option<u32>,
    /// Requests in flight; with -rate, the most in flight
    #[arg(long, value_name = "N", default_value_t = 64, value_parser = value_parser!(u32).range(1..=CONCURRENCY_MAX))]
    concurrency: u32,
    /// Threads that send; no more are used than -concurrency and -rate [default: half of the cores, at most 8]
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..=THREADS_MAX))]
    threads: Option<u32>,
    /// How long to measure
    #[arg(long, default_value = "10s", value_parser = duration)]
    pub(super) duration: Duration,
    /// How long to send requests before measuring
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = duration)]
    pub(super) warm_up: Duration,
    /// Number of keys [default: 10000, but no more than -rate or than fit into 4 MiB]
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..=KEYS_MAX))]
    pub(super) keys: Option<u32>,
    /// Length of each key; more if its prefix and number need that
    #[arg(long, value_name = "N", default_value_t = 64)]
    pub(super) key_bytes: u32,
    /// Length of each value, from 16 bytes to 512 KiB
    #[arg(long, value_name = "N", default_value_t = 256, value_parser = value_parser!(u32).range(VALUE_BYTES_MIN as i64..=limits::VALUE_BYTES_MAX as i64))]
    pub(super) value_bytes: u32,
    /// Folder in which the random prefix is made; its other keys are not touched. All keys are then in one shard
    #[arg(long, value_name = "FOLDER")]
    pub(super) prefix: Option<String>,
    /// Runs although an audit log records it, whose rotation can then erase all earlier events
    #[arg(long)]
    pub(super) allow_audit: bool,
    /// Lets a quorum confirm the leader for each get
    #[arg(long)]
    consistent: bool,
    #[command(flatten)]
    pub(super) format: Format,
    #[command(flatten)]
    pub(super) client: ClientFlags,
}

fn duration(text: &str) -> Result<Duration, &'static str> {
    let duration = durations::parse(text).filter(|it| *it <= DURATION_MAX);
    duration.ok_or("must be a duration such as 30s, of at most 24h")
}

impl BenchmarkFlags {
    /// Refuses more requests in flight than a cluster of this many shards admits.
    pub(super) fn check_concurrency(&self, shards: u16) -> Result<(), CliError> {
        let most = SHARD_CONCURRENCY_MAX * u32::from(shards);
        if self.concurrency > most {
            return Err(CliError(format!(
                "a server admits {SHARD_CONCURRENCY_MAX} requests in flight for each shard: lower -concurrency to {most}"
            )));
        }
        Ok(())
    }

    /// Refuses flags that do not fit together.
    pub(super) fn workload(&self) -> Result<Workload, CliError> {
        let refuse = |why: &str| Err(CliError(why.into()));
        let consistency = match (self.op, self.client.stale, self.consistent) {
            (_, false, false) => Consistency::Default,
            (Op::Put, ..) => return refuse("-stale and -consistent are for reads: add -op=get"),
            (_, true, true) => {
                return refuse("-stale and -consistent exclude each other: give one");
            }
            (_, true, _) => Consistency::Stale,
            (_, _, true) => Consistency::Consistent,
        };
        if self.duration.is_zero() {
            return refuse("-duration must be above 0");
        }
        if u64::from(self.concurrency) * u64::from(self.value_bytes) > IN_FLIGHT_BYTES_MAX {
            return refuse(&format!(
                "the values in flight would exceed {} MiB: lower -concurrency or -value-bytes",
                IN_FLIGHT_BYTES_MAX >> 20
            ));
        }
        let cores = available_parallelism().map_or(1, usize::from);
        let threads = self
            .threads
            .unwrap_or((cores / 2).clamp(1, DEFAULT_THREADS_MAX) as u32);
        Ok(Workload {
            protocol: self.protocol,
            op: self.op,
            consistency,
            concurrency: self.concurrency,
            rate: self.rate,
            threads: threads
                .min(self.concurrency)
                .min(self.rate.unwrap_or(u32::MAX)),
        })
    }
}

#[cfg(test)]
mod tests {
    use clap::{Command, FromArgMatches};

    use super::*;

    impl BenchmarkFlags {
        pub(crate) fn of(line: &str) -> Result<Self, clap::Error> {
            let command = Self::augment_args(Command::new("benchmark").no_binary_name(true));
            Self::from_arg_matches(&command.try_get_matches_from(line.split_whitespace())?)
        }
    }

    fn workload(line: &str) -> Option<Workload> {
        BenchmarkFlags::of(line).ok()?.workload().ok()
    }

    #[test]
    fn each_flag_is_accepted_up_to_its_limits() {
        for (flag, least, most) in [
            ("--concurrency=N", 1, CONCURRENCY_MAX),
            ("--threads=N", 1, THREADS_MAX),
            ("--keys=N", 1, KEYS_MAX),
            ("--rate=N", 1, RATE_PER_SECOND_MAX),
            ("--duration=Ns", 1, DURATION_MAX.as_secs() as i64),
            (
                "--value-bytes=N",
                VALUE_BYTES_MIN as i64,
                limits::VALUE_BYTES_MAX as i64,
            ),
            (
                "--value-bytes=65536 --concurrency=N",
                1,
                IN_FLIGHT_BYTES_MAX as i64 / 65536,
            ),
        ] {
            let is_accepted = |n: i64| workload(&flag.replace('N', &n.to_string())).is_some();
            assert_eq!(
                [least - 1, least, most, most + 1].map(is_accepted),
                [false, true, true, false],
                "{flag}"
            );
        }
    }

    #[test]
    fn the_most_requests_in_flight_depend_on_the_shards() {
        let line = format!("--concurrency={}", 2 * SHARD_CONCURRENCY_MAX);
        let flags = BenchmarkFlags::of(&line).unwrap();
        assert!(flags.check_concurrency(1).is_err());
        assert!(flags.check_concurrency(2).is_ok());
    }

    #[test]
    fn only_gets_take_a_read_mode() {
        let mode = |line| workload(line).map(|it| it.consistency);
        assert_eq!(mode("--op=get --stale"), Some(Consistency::Stale));
        assert_eq!(mode("--op=get --consistent"), Some(Consistency::Consistent));
        assert_eq!(mode("--op=get --stale --consistent"), None);
        assert_eq!(mode("--stale"), None);
    }

    #[test]
    fn no_thread_is_without_requests() {
        assert_eq!(workload("--threads=9 --rate=2").unwrap().threads, 2);
        assert_eq!(workload("--threads=9 --concurrency=3").unwrap().threads, 3);
    }
}
