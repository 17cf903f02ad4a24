//! A CPU quota or a memory limit for one server, as a container imposes them.
//!
//! All threads stop when the quota of a period is used, at any point of a turn. The control group (cgroup v1) is made
//! below this process's own, so the host's limits stay in force.

use std::{ffi::OsString, fmt::Display, fs, path::PathBuf};

use super::network::write_kernel_file;
use crate::{Context, Result};

const PERIOD_US: usize = 100_000;

/// A control group, which is emptied and removed on drop.
#[derive(Debug)]
pub struct Quota(PathBuf);

impl Quota {
    /// Whether the host lets this process make one.
    pub fn is_possible() -> bool {
        Self::create(0, 1).is_ok()
    }

    /// Whether it lets this process make one with a memory limit.
    pub fn is_possible_for_memory() -> bool {
        Self::of_memory(0, 1 << 30).is_ok()
    }

    /// Limits a process to this share of one core.
    pub fn impose(pid: i32, percent: usize) -> Result<Self> {
        let quota = Self::create(pid, percent)?;
        quota.set("cgroup.procs", pid)?;
        Ok(quota)
    }

    /// A group with a memory limit, which a process enters by [`Self::launcher`]. `number` tells groups apart.
    pub fn of_memory(number: usize, bytes: u64) -> Result<Self> {
        let group = Self::below_own("memory", number)?;
        group.set("memory.limit_in_bytes", bytes)?;
        group.set("memory.swappiness", 0)?;
        Ok(group)
    }

    /// The words before a command that runs in this group. The shell becomes that command.
    pub fn launcher(&self) -> [OsString; 4] {
        let script = r#"echo $$ >"$0" && exec "$@""#;
        [
            "sh".into(),
            "-c".into(),
            script.into(),
            self.0.join("cgroup.procs").into(),
        ]
    }

    fn create(pid: i32, percent: usize) -> Result<Self> {
        let quota = Self::below_own("cpu", pid)?;
        quota.set("cpu.cfs_period_us", PERIOD_US)?;
        quota.set("cpu.cfs_quota_us", PERIOD_US * percent / 100)?;
        Ok(quota)
    }

    fn below_own(controller: &str, name: impl Display) -> Result<Self> {
        let groups =
            fs::read_to_string("/proc/self/cgroup").context(|| "read /proc/self/cgroup".into())?;
        let own = group_of(controller, &groups).unwrap_or_default();
        let group = format!(
            "/sys/fs/cgroup/{controller}{own}/curia-nemesis-{}-{name}",
            std::process::id()
        );
        fs::create_dir(&group).context(|| format!("create {group}"))?;
        Ok(Self(group.into()))
    }

    fn set(&self, file: &str, value: impl ToString) -> Result<()> {
        write_kernel_file(&self.0.join(file), &value.to_string())
    }

    /// The number of periods in which the process was stopped.
    pub fn throttled_periods(&self) -> u64 {
        let stat = fs::read_to_string(self.0.join("cpu.stat")).unwrap_or_default();
        let count = stat
            .lines()
            .find_map(|line| line.strip_prefix("nr_throttled ")?.parse().ok());
        count.unwrap_or(0)
    }
}

impl Drop for Quota {
    fn drop(&mut self) {
        // The process may have been killed, and the kernel may not have forgotten it yet.
        let _ = self.set("cpu.cfs_quota_us", -1);
        let members = fs::read_to_string(self.0.join("cgroup.procs")).unwrap_or_default();
        for pid in members.lines() {
            let _ = self.set("../cgroup.procs", pid);
        }
        if let Err(error) = fs::remove_dir(&self.0) {
            eprintln!("not cleaned up: {}: {error}", self.0.display());
        }
    }
}

/// The group of a controller in the text of `/proc/PID/cgroup`.
fn group_of<'g>(controller: &str, groups: &'g str) -> Option<&'g str> {
    groups.lines().find_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        controllers
            .split(',')
            .any(|it| it == controller)
            .then_some(path)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_group_is_that_of_the_cpu_controller() {
        assert_eq!(
            group_of("cpu", "3:cpuset:/a\n2:cpu,cpuacct:/b\n0::/c"),
            Some("/b")
        );
        assert_eq!(group_of("cpu", "0::/c"), None);
    }
}
