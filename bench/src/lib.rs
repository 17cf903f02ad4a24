//! How fast is curia, what does a commit cost, and is what it promised still there?
//!
//! The library behind `curia-bench`. Real server processes on loopback addresses, data on a real
//! disk, closed-loop load from one cheap thread, and every figure from its source: latency from
//! the client's clock into HdrHistograms, CPU from the kernel's process clocks, flushes from the
//! disk's own counter, bytes from the log writer. `ls` tells the flow:
//!
//! | module | job |
//! |---|---|
//! | [`harness::quorum`] | the arithmetic of the deployment table |
//! | [`harness::volume`], [`harness::process`], [`harness::machine`] | what the kernel knows: disk, processes, host |
//! | [`harness::guard`] | no child process and no scratch directory outlives us |
//! | [`harness::http`] | a lean HTTP/1.1 client: one parser, one-shot requests |
//! | [`harness::cluster`] | server processes of one product, started, killed, restarted |
//! | [`measure::load`] | keys, values, the ledger of what was acknowledged, and the load generators |
//! | [`measure::floor`] | the physical limit, with no engine code |
//! | [`measure::counters`], [`measure::subject`] | costs over one slice of load, and what is measured in turns |
//! | [`verify::checker`] | what clients saw, and whether it is possible |
//! | [`verify::storage`] | the engine's proofs of storage, on every core |
//! | [`verify::nemesis`] | real servers tormented, and their clients' records |
//! | [`verify::sim`] | whole clusters in one thread and virtual time, under faults of every kind |
//! | [`harness::report`] | tables, histograms and files under `perf-reports/` |
//! | [`harness::command`] | one file per sub-command |
//!
//! Invariant: a figure is printed only if it was measured; what could not be is printed as `–`.

pub mod harness;
pub mod measure;
pub mod verify;

pub mod error;

pub use error::{Context, Error, Result};
