//! The library behind `curia-bench`, which measures curia's performance and verifies its guarantees.
//!
//! Measurements use real server processes on loopback addresses or other hosts, data on a real disk, and
//! load from one lightweight thread. Every figure comes from its source: latency from the client's
//! clock into HdrHistograms, CPU time from the kernel's process clocks, flushes from the disk's own
//! counter, and bytes from the log writer.
//!
//! | module | job |
//! |---|---|
//! | [`harness::quorum`] | quorum size and fault tolerance for the deployment table |
//! | [`harness::volume`], [`harness::process`], [`harness::machine`] | disk, process and host facts |
//! | [`harness::guard`] | cleanup of child processes and scratch directories |
//! | [`harness::http`] | HTTP requests for set-up and verification |
//! | [`harness::cluster`] | starts, kills and restarts the server processes of one product |
//! | [`harness::remote`] | processes on other machines, through `ssh` |
//! | [`harness::report`] | tables, histograms and files under `perf-reports/` |
//! | [`harness::command`] | options and progress display that subcommands share |
//! | [`measure::load`] | keys, values, the ledger of acknowledged writes, and the load generators |
//! | [`measure::floor`] | the hardware limit, with no engine code |
//! | [`measure::counters`], [`measure::slice`], [`measure::subject`] | the cost of a slice of load; the cluster being measured |
//! | [`measure::pauses`] | the times in which a machine runs nothing |
//! | [`measure::run`] | one run of a benchmark: its clusters, its scenarios in turns, and its report |
//! | [`measure::runner`] | the loop that alternates between subjects, and its medians |
//! | [`measure::start`] | the common start of a generator's threads |
//! | [`measure::plot`] | SVG plots of stored reports |
//! | [`measure::commands`] | the subcommands that measure |
//! | [`verify::checker`] | client histories and their linearizability checkers |
//! | [`verify::storage`] | the engine's storage fault tests, run on every core |
//! | [`verify::nemesis`] | fault injection on real servers, with recorded client histories |
//! | [`verify::soak`] | a long, steady load, and the rule for flat resource use |
//! | `verify::sim` | deterministic simulation of clusters, in one thread and virtual time |
//! | [`verify::commands`] | the subcommands that verify |
//!
//! Invariant: a figure is printed only if it was measured; a missing figure is printed as `–`.

pub mod harness;
pub mod measure;
pub mod verify;

pub use curia_harness::{Context, Error, Result};
