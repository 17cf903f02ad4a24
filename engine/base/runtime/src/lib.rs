//! Executors and their services: tasks, timers, reactor, streams, clocks, worker threads and the log monitor.
//!
//! Internal to curia: this API may change in any release.

pub mod accept;
pub mod affinity;
pub mod cancellation;
pub mod clock;
pub mod cpu_usage;
pub mod dial;
pub mod executor;
pub mod fd_limit;
pub mod heap;
pub mod inherited;
pub mod latch;
pub mod log_throttle;
pub mod memory;
pub mod monitor;
pub mod notify;
pub mod owned_task;
pub mod pacing;
mod raw_stream;
pub mod reactor;
pub mod read_capability;
pub mod requester;
pub mod resolve;
pub mod security;
mod send_queue;
pub mod shares;
pub mod stream;
pub mod sync;
pub mod task;
#[cfg(test)]
mod test_executors;
pub mod timer;
pub mod unsent;
pub mod watchdog;
pub mod worker_thread;
pub mod write_buffer;

pub use task::{spawn_local, spawn_unboxed};

/// A boxed future of one executor.
///
/// Each crate that awaits an `async fn` compiles its body again. A function that is not generic and returns this type is
/// compiled only in its own crate.
pub type LocalFuture<'a, T> = std::pin::Pin<Box<dyn Future<Output = T> + 'a>>;
