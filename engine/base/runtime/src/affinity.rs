//! Pins executors to processors.
//!
//! If every executor has shards, each is pinned to one of the processors that the process was given by an
//! affinity mask (`taskset`, `CPUAffinity=`) or by its container's cpuset. These need not be 0 to n − 1: a server
//! that was given 4 to 7 must not ask for 0.
//!
//! Nothing is pinned where processors are shared anyway: with an explicit number of executors, and under
//! a CPU quota of less than the processors' time. There every container of a machine would pin itself to
//! the same first processors, while the others are idle.

use std::{fs, sync::OnceLock, thread::available_parallelism};

use glommio::Placement;
use rustix::thread::CpuSet;

use crate::executor::Backend;

// Both are cached at their first use: a pinned thread, and the threads that it starts, see only one processor.
static GIVEN: OnceLock<Vec<usize>> = OnceLock::new();
static USABLE_CPUS: OnceLock<usize> = OnceLock::new();

/// The number of processors that the process can use, given its affinity and CPU quota.
pub fn usable_cpus() -> usize {
    *USABLE_CPUS.get_or_init(|| available_parallelism().map_or(1, usize::from))
}

/// The processors that the process may run on. The first call must precede the first executor.
pub fn given() -> &'static [usize] {
    GIVEN.get_or_init(|| {
        let status = fs::read_to_string("/proc/thread-self/status").unwrap_or_default();
        let list = status
            .lines()
            .find_map(|line| line.strip_prefix("Cpus_allowed_list:"));
        let listed = list.and_then(parse).filter(|listed| !listed.is_empty());
        // If the kernel gives no affinity, the standard library's count is used.
        listed.unwrap_or_else(|| (0..usable_cpus()).collect())
    })
}

/// Reads a list of the kernel's, such as `0-3,8`.
fn parse(list: &str) -> Option<Vec<usize>> {
    let mut all = Vec::new();
    for range in list.trim().split(',') {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        all.extend(first.parse::<usize>().ok()?..=last.parse().ok()?);
    }
    Some(all)
}

/// Where an executor runs. With `floats`, it is not pinned.
pub fn placement(executor: usize, floats: bool) -> Placement {
    match pinned(executor, given(), floats, usable_cpus()) {
        Some(processor) => Placement::Fixed(processor),
        None => Placement::Unbound,
    }
}

/// Pins the running executor with this number, as [`placement`] would have at its start.
pub fn pin(executor: usize) {
    let floats = Backend::current() == Backend::Epoll;
    let processor = pinned(executor, given(), floats, usable_cpus());
    if let Some(processor) = processor.filter(|processor| *processor < CpuSet::MAX_CPU)
        && let Err(error) = curia_io::affinity::pin(processor)
    {
        log::warn!(target: "agent", "executor {executor} runs on any CPU, because CPU {processor} is refused: {error}");
    }
}

fn pinned(executor: usize, given: &[usize], floats: bool, usable: usize) -> Option<usize> {
    let shared = floats || usable < given.len();
    given.get(executor).copied().filter(|_| !shared)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A server that `taskset` has given processor 1 does not run on processor 0.
    #[test]
    fn executors_are_pinned_to_processors_that_were_given() {
        let given = parse("\t4-6,9\n").unwrap();
        assert_eq!(given, [4, 5, 6, 9]);
        let all = |chosen, usable| [0, 1, 2, 3, 4].map(|n| pinned(n, &given, chosen, usable));
        assert_eq!(all(false, 4), [Some(4), Some(5), Some(6), Some(9), None]);
        assert_eq!(all(false, 2), [None; 5], "a quota of two processors' time");
        assert_eq!(all(true, 4), [None; 5]);
        for bad in ["", "x", "1-", "0-3,"] {
            assert_eq!(parse(bad), None, "{bad:?}");
        }
    }

    #[test]
    fn the_kernel_says_what_this_process_was_given() {
        assert!(given().len() >= usable_cpus());
    }
}
