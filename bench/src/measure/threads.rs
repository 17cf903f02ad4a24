//! CPU time by thread.
//!
//! The busiest thread's time per request bounds the rate that any number of cores could give, and can be
//! measured on a machine with few.

use std::collections::BTreeMap;

use crate::{Result, harness::process};

/// CPU time of the threads of some processes, either up to a moment or between two moments.
#[derive(Clone, Debug, Default)]
pub struct Threads {
    /// Label and nanoseconds by thread id.
    by_id: BTreeMap<i32, (String, u64)>,
}

impl Threads {
    /// Up to now, of these named processes. A thread's label is its process's name and its own.
    pub fn of(processes: impl IntoIterator<Item = (String, i32)>) -> Result<Self> {
        let mut all = Self::default();
        for (process, pid) in processes {
            for (id, (name, ns)) in process::threads(pid)? {
                all.by_id.insert(id, (format!("{process} {name}"), ns));
            }
        }
        Ok(all)
    }

    /// The time since `earlier`.
    #[must_use]
    pub fn since(mut self, earlier: &Self) -> Self {
        for (id, (_, ns)) in &mut self.by_id {
            *ns = ns.saturating_sub(earlier.by_id.get(id).map_or(0, |thread| thread.1));
        }
        self
    }

    /// Adds the time of another interval.
    pub fn merge(&mut self, other: &Self) {
        for (id, (label, ns)) in &other.by_id {
            self.by_id.entry(*id).or_insert((label.clone(), 0)).1 += ns;
        }
    }

    /// Nanoseconds of one thread. A process's main thread has the process's id.
    pub fn ns_of(&self, id: i32) -> Option<u64> {
        self.by_id.get(&id).map(|(_, ns)| *ns)
    }

    /// Labels and nanoseconds, the busiest thread first.
    pub fn ranked(&self) -> Vec<(&str, u64)> {
        let threads = self.by_id.values();
        let mut ranked: Vec<_> = threads.map(|(label, ns)| (label.as_str(), *ns)).collect();
        ranked.sort_by_key(|(_, ns)| std::cmp::Reverse(*ns));
        ranked
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn threads(times: &[(i32, u64)]) -> Threads {
        let entry = |&(id, ns): &(i32, u64)| (id, (format!("t{id}"), ns));
        Threads {
            by_id: times.iter().map(entry).collect(),
        }
    }

    #[test]
    fn the_busiest_thread_is_that_of_all_intervals_together() {
        let mut sum = threads(&[(1, 1_030), (2, 20)]).since(&threads(&[(1, 1_000)]));
        assert_eq!(sum.ranked(), [("t1", 30), ("t2", 20)]);
        sum.merge(&threads(&[(2, 15), (3, 1)]));
        assert_eq!(sum.ranked(), [("t2", 35), ("t1", 30), ("t3", 1)]);
    }

    #[test]
    fn threads_are_labelled_with_their_process() {
        let own = Threads::of([("own".into(), std::process::id() as i32)]).unwrap();
        let (label, ns) = own.ranked()[0];
        assert!(label.starts_with("own ") && ns > 0, "{label}: {ns}");
    }
}
